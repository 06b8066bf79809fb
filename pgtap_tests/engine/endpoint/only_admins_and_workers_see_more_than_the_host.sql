begin;
\ir ../../helpers/roles.psql
select plan(6);

select rdq.create_queue('q');
select rdq.set_endpoint('q', 'chat', 'https://chat.example:8443/s3cret''s3cret');
select rdq.set_endpoint('q', 'chat', 'https://chat.example?key=s3cret');
select rdq.set_endpoint('q', 'named', 'env:CHAT_WEBHOOK_URL');
select rdq.set_endpoint('q', 'gone', 'grpc://shop.example:50051/s3cret/Ship');
select rdq.drop_endpoint('q', 'gone');
select pg_temp.create_role(capability) from unnest('{viewer,inspector,operator,admin}'::text[]) capability;

create function pg_temp.seen_by(capability text) returns text
language sql
return pg_temp.as_role('rdq_test_' || capability, $$
  select string_agg(distinct u.url collate "C", ' ')
  from (
    select url from rdq.endpoints
    union all select unnest(array[before, after]) ->> 'url' from rdq.audit_log
    union all select unnest(array[before, after]) ->> 'url' from rdq.audit_log(queue => 'q')
  ) u
$$);

\set hosts 'env:CHAT_WEBHOOK_URL grpc://shop.example:50051 https://chat.example https://chat.example:8443'
select is(pg_temp.seen_by(capability), :'hosts', capability || ' sees the scheme and the host, also in the audit')
from unnest('{viewer,inspector,operator}'::text[]) capability;
select is(regexp_count(pg_temp.seen_by('admin'), 's3cret'), 4, 'an admin sees the whole URLs');

select rdq.grant_access('rdq_test_viewer', 'worker', '{other}');
select is(pg_temp.seen_by('viewer'), :'hosts', 'a worker of another queue does not');
select rdq.grant_access('rdq_test_viewer', 'worker', '{q}');
select is(pg_temp.seen_by('viewer'), pg_temp.seen_by('admin'), 'one of this queue does');

select * from finish();
rollback;
