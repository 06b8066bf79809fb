begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(10);

select pg_temp.take('a' || n, '{}', int4send(n)) from generate_series(1, 12) n;
select r.run_id from rdq.start_run('redrive', '{"queue": "billing"}') r \gset
select pg_temp.send();
select pg_temp.take('old' || n, pg_temp.ago('1 hour')), pg_temp.take('mail' || n, '{"destination": "mails"}'), pg_temp.take('b' || n)
from generate_series(1, 4) n;
select rdq.tick();
select is(r.state, 'RUNNING', 'a few strangers, a backlog and other consumers do not halt it') from rdq.run_status(:'run_id') r;
select pg_temp.take('b5', '{"destination": null}'), pg_temp.pass('6 minutes');
select is(pg_temp.settle(), 0::bigint, 'half as many as are out prevent the presumption, before any tick');
select rdq.tick();
select matches(r.state || r.state_reason, '^HALTEDthe source got 5 unmatched letters while 10 messages were out', 'and halt it')
from rdq.run_status(:'run_id') r;
select matches(rdq.awaited(pg_temp.id('a1')), '^an operator, because', 'each task says so');

select rdq.resume_run(:'run_id');
select is(pg_temp.story('a1'), 'FAILED KeyError, FAILED Unaccounted', 'a resume fails the trips');
select rdq.tick();
select is(pg_temp.send(), 10, 'and sends them again');
select pg_temp.take('c' || n) from generate_series(1, 5) n;
select pg_temp.take('back', pg_temp.marker('a2', 3), int4send(2));
select rdq.tick();
select pg_temp.pass('6 minutes');
select is(rdq.hold_back('billing'), 1::bigint, 'the retry of a halted redrive is held back');
select is(pg_temp.send(), 0, 'and not sent');
select rdq.settle_task(pg_temp.id('a1'), true);
select rdq.tick();
select is(pg_temp.settle(), 8::bigint, 'one success that an operator has seen ends the doubt');

select rdq.cancel_run(:'run_id');
select rdq.start_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('a12')]));
select pg_temp.send(), pg_temp.take('d'), pg_temp.settle();
select is(pg_temp.story('a12'), 'FAILED KeyError, FAILED Unaccounted', 'a redrive that has ended leaves no trip in doubt');

select * from finish();
rollback;
