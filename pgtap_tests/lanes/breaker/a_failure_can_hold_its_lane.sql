begin;
\ir ../../helpers/lanes.psql
select plan(2);

select pg_temp.put('a b'), pg_temp.start(), pg_temp.put('a b');
select pg_temp.report('a1', '{"retry_after": 300, "hold_lane": true}'), pg_temp.report('b1', '{"retry_after": 300}');
select is(pg_temp.start(), 'b2', 'with hold_lane, retry_after stops the whole lane');
select pg_temp.pass('301 seconds');
select is(pg_temp.start(), 'a2', 'until it has passed');

select * from finish();
rollback;
