begin;
\ir ../../helpers/roles.psql
select plan(3);

select pg_temp.create_role('operator', '{pay.*,a}'), pg_temp.create_role('viewer', '{a,b}'), pg_temp.create_role('server');
alter role rdq_test_server noinherit;
grant rdq_test_operator to rdq_test_viewer, rdq_test_server;

select is(pg_temp.as_role(r.name, $$ select string_agg(capability || queues::text, ' ') from rdq.my_access() $$), r.access, r.what)
from (
  values
    ('rdq_test_viewer', 'viewer{a,b,pay.*} inspector{a,pay.*} operator{a,pay.*}', 'what is inherited or included counts'),
    ('rdq_test_server', 'server{*}', 'a membership that is not inherited does not'),
    (current_user::text, 'producer{*} worker{*} viewer{*} inspector{*} operator{*} admin{*} server{*}', 'the owner has all')
) r (name, access, what);

select * from finish();
rollback;
