begin;
\ir ../../helpers/lanes.psql
select plan(3);

select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(2));
select rdq.alter_queue('q', '{"breaker": {"sample": 2, "cooldown": "20 minutes"}}');

select is(pg_temp.start(), '', 'a claim opens it before it starts anything');
select is(pg_temp.breaker(), 'OPEN 20', 'the default cap does not shorten a longer cooldown');
select throws_ok($$ select rdq.alter_queue('q', '{"keep_succeeded": 0}') $$, 'RD002', null, 'its queue has to keep the history');

select * from finish();
rollback;
