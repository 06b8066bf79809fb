begin;
\ir ../../helpers/lanes.psql
select plan(9);

select rdq.alter_queue('q', '{"breaker": {"sample": 6, "cooldown": "5 minutes"}}');
select pg_temp.put('a', 40), pg_temp.fail(pg_temp.start(6)), pg_temp.pass('4 minutes');
select is(pg_temp.start(), '', 'nothing starts during the cooldown');
select pg_temp.pass('1 minute');
select is(pg_temp.start(), 'a7', 'then one probe does');
select pg_temp.put('a');
select is(pg_temp.start(), '', 'and no second one');
select pg_temp.report('a7');
select is(pg_temp.breaker(), 'RAMPING', 'its success starts the ramp');
select is(pg_temp.start(), 'a8 a9', 'two tasks run');
select pg_temp.report('a8 a9');
select is(pg_temp.start(), 'a10 a11 a12 a13', 'then four');
select pg_temp.report('a10 a11 a12 a13');
select is(count(*), 28::bigint, 'and all after a whole sample') from rdq.claim('{q}', 'w', 100);
select is(pg_temp.breaker(), 'CLOSED', 'the breaker is closed');
select pg_temp.rows_are(
  $$ select action, queue, filter ->> 'lane', reason from rdq.audit_log where action like '%breaker' order by at $$,
  $$ values ('open_breaker', 'q', 'a', '6 of the last 6 attempts failed'), ('close_breaker', 'q', 'a', '0 of the last 1 attempts failed') $$,
  'the audit has one opening and one closing');

select * from finish();
rollback;
