begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.alter_queue('q', '{"max_running": 3}');
select pg_temp.put('_', 5);
select is(pg_temp.drain(), '_1 _2 _3, _4 _5', 'the limit holds without any lane');

select pg_temp.put('a b _'), pg_temp.put('c', 4, 'r');
select is(pg_temp.start(), 'a1 b1 _6', 'tasks with and without a lane share it');
select pg_temp.put('a _', 2);
select is(string_agg(queue, ''), 'rrrr', 'a full queue leaves the claim to others') from rdq.claim('{q,r}', 'w', 4);
select pg_temp.report('a1 b1 _6');
select is(count(*), 3::bigint, 'both kinds count within one claim') from rdq.claim('{q}', 'w', 100);
select rdq.alter_queue('q', '{"max_running": 1}');
select is(pg_temp.start(), '', 'nothing starts above a lowered limit');
select rdq.alter_queue('q', '{"max_running": null}');
select is(count(*), 1::bigint, 'without the limit, the rest starts') from rdq.claim('{q}', 'w', 100);

select * from finish();
rollback;
