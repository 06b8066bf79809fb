begin;
\ir ../../helpers/common.psql
\ir ../../helpers/rows.psql
select plan(4);

select rdq.alter_queue('hooks', '{"lane_order": "strict", "give_up_after": "1 day"}');
create table shop.orders (id integer primary key, "Customer" text, total numeric, notes text) partition by range (id);
create table shop.part partition of shop.orders default;
create trigger hook after insert or update or delete on shop.orders
for each row execute function rdq.submit_row('hooks', 'order', 'columns=id, total', 'lane=Customer');

insert into shop.orders values (1, 'acme', 9.90, repeat('x', 9000));
insert into shop.orders values (1) on conflict do nothing;
update shop.orders set total = null;
delete from shop.orders;
select bag_eq($$ select payload from sent where lane = 'acme' $$, $$
  select '{"schema": "shop", "table": "orders"}'::jsonb || v.rest::jsonb
  from (values
    ('{"operation": "INSERT", "new": {"id": 1, "total": 9.90}, "old": null}'),
    ('{"operation": "UPDATE", "new": {"id": 1, "total": null}, "old": {"id": 1, "total": 9.90}}'),
    ('{"operation": "DELETE", "new": null, "old": {"id": 1, "total": null}}')
  ) v (rest) $$, 'the named columns, under the name of the partitioned table');
select is(array_agg(convert_from(c.payload, 'UTF8')::jsonb ->> 'operation'), '{INSERT}', 'a strict lane begins with the first change')
from rdq.claim('{hooks}', 'runner', 10) c;
select is(count(t.give_up_at), 3::bigint, 'with the deadline of the queue') from rdq.task t;

insert into shop.orders values (2, null), (3, '');
select is(count(*), 2::bigint, 'null and an empty text are no lane') from sent where lane is null;

select * from finish();
rollback;
