begin;
\ir ../../helpers/lanes.psql
select plan(23);

create function pg_temp.warning(queue text default 'q') returns text
language sql
return (select d.finding from rdq.doctor() d where d.subject = warning.queue and d.finding like '%clock%');

create function pg_temp.follow_advice() returns void
language plpgsql
as $$
declare
  advice text;
begin
  for advice in select d.advice from rdq.doctor() d where d.finding like '%clock%' loop
    execute advice;
  end loop;
end
$$;

select rdq.alter_queue('q', '{"lane_order": "strict", "lease": "1 hour"}');
select pg_temp.put('a b c d e'), pg_temp.start(), pg_temp.fail('b1'), pg_temp.fail('c1 d1 e1', 'PERMANENT'), pg_temp.put('f g');
select rdq.redrive(pg_temp.id('d1'));
select rdq.start_run('redrive', '{"queue": "q", "lane": "e"}', '{"slow_start": false}');
select rdq.submit('q', 'h', 'later', run_at => now() + '3 days') as later \gset
select is(pg_temp.warning(), null, 'delays, backoffs and leases are no reason to warn');
select is(rdq.correct_times('q'), 0::bigint, 'and are not corrected');

-- All of that has now happened eight hours ahead.
select pg_temp.pass('-8 hours'), pg_temp.put('f');
select is(pg_temp.start(), '', 'the work is stranded');
select alike(pg_temp.warning(), '%7 hours in the future (dead letters, leases, waiting tasks)', 'the doctor says so');
select is(pg_temp.warning('r'), null, 'of this queue');
select lives_ok($$ select rdq.retry_now(pg_temp.id('g1')) $$, 'retry_now takes a task that asked for no delay');
select is(pg_temp.drain(), 'g1', 'which then runs');
select throws_like(format('select rdq.retry_now(%L)', :'later'), '%has not failed%', 'but none that did');

select pg_temp.follow_advice();
select is(pg_temp.warning(), null, 'the advice ends the warning');
select is(rdq.correct_times('q'), 0::bigint, 'and leaves nothing to do');
select is(pg_temp.drain(), 'b1 d1 e1 f1, f2', 'retries, redrives and new tasks run, in their order');
select is(pg_temp.minutes(l.expires_at), 60, 'a lease lasts as long as it should') from rdq.lease l;
select cmp_ok(d.due_at, '>', now() + '3 days', 'a run_at stays') from rdq.due d where d.task_id = :'later';
select is(r.done, 1::bigint, 'a bulk redrive finds the dead letter')
from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') r;
select is(a.affected, 6::bigint, 'the repair is audited') from rdq.audit a where a.action = 'correct_times';

select rdq.alter_queue('r', '{"breaker": {"sample": 2, "cooldown": "10 minutes"}, "lane_per_second": 1000, "lane_burst": 10}');
select pg_temp.put('x', 3, 'r'), pg_temp.start(3, 'r'), pg_temp.fail('x1 x2 x3'), pg_temp.pass('-8 hours'), pg_temp.put('x', 1, 'r');
select alike(pg_temp.warning('r'), '%breakers%', 'a breaker that opened in the future is found');
-- The first claim only brings the rate back.
select rdq.correct_times('r'), pg_temp.start(1, 'r'), pg_temp.pass('1 second');
select pg_temp.drain(100, 'r');
select is(count(*), 0::bigint, 'it closes, because failures in the future do not count') from rdq.due d where d.queue = 'r';

-- A backlog from before, whose lane has run once while the clock was ahead.
select rdq.create_queue('slow', '{"lane_per_second": 0.01}');
select pg_temp.put('y', 2, 'slow'), pg_temp.drain(1, 'slow');
select is(pg_temp.warning('slow'), null, 'a lane that waits for its rate is in order');
update rdq.gate set tat = tat + '8 hours' where queue = 'slow';
update rdq.turn set at = at + '8 hours' where queue = 'slow';
select alike(pg_temp.warning('slow'), '%(lanes)', 'one that waits for longer is not');
select rdq.correct_times('slow'), pg_temp.start(1, 'slow'), pg_temp.start(1, 'slow'), pg_temp.pass('101 seconds');
select is(pg_temp.start(1, 'slow'), 'y2', 'it goes on at its rate');

select rdq.create_queue('bulk');
select rdq.submit('bulk', 'h', 'z', error => '{"class": "PERMANENT"}') from generate_series(1, 3);
select rdq.archive(task_id) from (select task_id from rdq.dead where queue = 'bulk' limit 1) d;
select run_id from rdq.start_run('redrive', '{"queue": "bulk"}', '{"per_second": 0.01, "slow_start": false}') \gset
select pg_temp.pass('-8 hours');
select alike(pg_temp.warning('bulk'), '%(archived letters, dead letters, redrives, waiting tasks)', 'bulk work is found');
select rdq.correct_times('bulk');
select is(r.state, 'CANCELLED', 'a redrive of the future ends') from rdq.run r where r.run_id = :'run_id';
select is(pg_temp.warning('bulk'), null, 'and the rest is corrected');

select * from finish();
rollback;
