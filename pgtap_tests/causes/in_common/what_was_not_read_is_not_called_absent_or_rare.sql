begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(4);

-- Each item has 25 values. The last has a gift, and the address lies behind them all.
create function pg_temp.order_of(items integer) returns jsonb
language sql
return jsonb_build_object('shipping', '{"address": {"country": "NO"}}'::jsonb, 'items', (
  select jsonb_agg(i.item) || '{"gift": true}'
  from (select jsonb_object_agg('f' || k, 1) from generate_series(1, 25) k) i (item), generate_series(1, items)
));
create function pg_temp.found(payload jsonb) returns text
language plpgsql
as $$
declare
  ids constant uuid[] := array(select pg_temp.refuse(payload) from generate_series(1, 12));
begin
  return (select string_agg(concat_ws(' ', c.field, c.value, c.share, c.usual_share), '; ') from rdq.in_common(ids) c);
end
$$;

select rdq.submit('q', 'charge', pg_temp.order_of(2)) from generate_series(1, 30);
select pg_temp.work(30, null);
select is(pg_temp.found(pg_temp.order_of(30)), null, 'long payloads lack nothing');
select is(pg_temp.found(pg_temp.order_of(30) #- '{shipping,address}'), '$.shipping.address (absent) 1.00 0.00', 'unless they do');

delete from rdq.attempt where outcome = 'SUCCEEDED';
select rdq.submit('q', 'charge', pg_temp.order_of(30)) from generate_series(1, 30);
select pg_temp.work(30, null);
select is(pg_temp.found(pg_temp.order_of(2)), null, 'nor do long successes');
select is(pg_temp.found(jsonb_set(pg_temp.order_of(2), '{shipping,address,country}', '"UK"')), '$.shipping.address.country "UK" 1.00 0.00',
  'beside which a value still stands out');

select * from finish();
rollback;
