begin;
\ir ../../helpers/common.psql
\ir ../../helpers/rows.psql
select plan(9);

create role rdq_test_clerk;
create function pg_temp.as_role(role text, statement text) returns text
language sql
return (pg_temp.error_of(format('set local role rdq_test_%s; %s; reset role', role, statement))).code;

set local role rdq_test_shop;
create table shop.orders (id integer) partition by list (id);
create table shop.one partition of shop.orders for values in (1);
create table shop.two partition of shop.orders for values in (2);
create trigger hook after insert on shop.orders for each row execute function rdq.submit_row('hooks', 'order');
grant insert, trigger on shop.orders to rdq_test_clerk;
set local role rdq_test_clerk;
insert into shop.orders values (1);
create temporary table own (id integer);
reset role;
select is(count(*), 1::bigint, 'a writer needs no access') from sent;
select is(pg_temp.as_role('clerk', $$ select rdq.submit('hooks', 'order', 'x') $$), '42501', 'and has none');

select rdq.grant_access('rdq_test_clerk', 'viewer');
select is(
  pg_temp.as_role('clerk', 'create trigger t after insert on shop.orders for each row execute function rdq.submit_row(hooks, h)'),
  '42501', 'only a producer can create the trigger');

select rdq.grant_access('rdq_test_clerk', 'producer', '{other}');
set local role rdq_test_clerk;
create trigger hook after insert on own for each row execute function rdq.submit_row('hooks', 'order');
reset role;
select is(pg_temp.as_role('clerk', 'insert into own values (1)'), 'RD007', 'a table of its own opens no other queue');
select throws_ok('insert into own values (1)', 'RD007', null, 'whoever writes to it');
select is(pg_temp.as_role('clerk', $$
  create view shop.seen as table shop.orders;
  create trigger hook instead of insert on shop.seen for each row execute function rdq.submit_row('hooks', 'order');
  insert into shop.seen values (1) $$), 'RD002', 'nor does a view');

alter table shop.two owner to rdq_test_clerk;
select throws_ok('insert into shop.orders values (2)', 'RD007',
  'role "rdq_test_clerk", which owns table shop.two, is not permitted to act as producer in queue "hooks"', 'nor a partition');
grant rdq_test_shop to rdq_test_clerk;
select lives_ok('insert into shop.orders values (2)', 'inherited access counts');
select rdq.revoke_access('rdq_test_shop', 'producer');
select throws_ok('insert into shop.orders values (1)', 'RD007', null, 'until it is revoked');

select * from finish();
rollback;
