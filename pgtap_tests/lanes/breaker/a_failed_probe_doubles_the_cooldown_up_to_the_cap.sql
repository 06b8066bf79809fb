begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"breaker": {"sample": 3, "cooldown": "1 minute", "cap": "7 minutes"}}');
select pg_temp.put('a', 12), pg_temp.fail(pg_temp.start(3));

select pg_temp.pass('1 minute'), pg_temp.fail(pg_temp.start());
select is(pg_temp.breaker(), 'OPEN 2', 'a failed probe doubles it');
select pg_temp.pass('2 minutes'), pg_temp.report(pg_temp.start()), pg_temp.fail(pg_temp.start(1));
select is(pg_temp.breaker(), 'OPEN 4', 'so does a ramp that fails');
select pg_temp.pass('4 minutes'), pg_temp.fail(pg_temp.start());
select is(pg_temp.breaker(), 'OPEN 7', 'the cap limits it');
select pg_temp.pass('7 minutes'), pg_temp.drain(), pg_temp.put('a', 3), pg_temp.fail(pg_temp.start());
select is(pg_temp.breaker(), 'OPEN 1', 'the next outage begins with the first cooldown');

select * from finish();
rollback;
