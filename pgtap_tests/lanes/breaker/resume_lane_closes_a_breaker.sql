begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"breaker": {"sample": 2, "cooldown": "5 minutes"}}');
select pg_temp.put('a', 5), pg_temp.fail(pg_temp.start(2)), rdq.resume_lane('q', 'a', 'it is back');

select is(pg_temp.start(), 'a3 a4 a5', 'the lane runs without probes');
select is(array_agg(reason), '{it is back}', 'the audit says why') from rdq.audit_log where action = 'close_breaker';
select pg_temp.fail('a3');
select is(pg_temp.breaker(), 'CLOSED', 'the old failures are forgotten');
select pg_temp.fail('a4');
select is(pg_temp.breaker(), 'OPEN 5', 'a new sample opens it again');

select * from finish();
rollback;
