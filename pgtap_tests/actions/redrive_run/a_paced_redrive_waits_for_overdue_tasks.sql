begin;
\ir ../../helpers/lanes.psql
select plan(10);

select pg_temp.put('a', 40);
select pg_temp.fail(pg_temp.start(), 'PERMANENT');

-- Starts a redrive of three tasks in ten seconds, and returns how many it has sent after a minute of ticks.
create function pg_temp.sent_after(obstacle text) returns bigint
language plpgsql
as $$
begin
  perform rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 0.25, "slow_start": false}');
  execute obstacle;
  for step in 1 .. 6 loop
    perform pg_temp.pass('10 seconds');
    perform rdq.tick();
  end loop;
  return (select r.done from rdq.runs r);
end
$$;

savepoint dead;
select is(pg_temp.sent_after('select'), 3::bigint, 'without workers, no more follow');
rollback to dead;
select is(pg_temp.sent_after($$ select rdq.pause_queue('q') $$), 3::bigint, 'nor into a paused queue');
rollback to dead;
select rdq.alter_queue('q', '{"breaker": {"sample": 1, "cooldown": "1 hour"}}');
select is(pg_temp.sent_after('select pg_temp.fail(pg_temp.start(1))'), 3::bigint, 'nor behind an open breaker');
select is(r.held_up_by ? 'breaker', true, 'which it names') from rdq.runs l, rdq.run_status(l.run_id) r;
rollback to dead;

select is(pg_temp.sent_after($$ select rdq.pause_lane('q', 'a') $$), 3::bigint, 'nor into a paused lane');
select is(r.state_reason, 'it waits for lanes that are stopped or busy', 'it says why it stands still')
from rdq.runs l, rdq.run_status(l.run_id) r;
select rdq.resume_lane('q', 'a');
select pg_temp.fail(pg_temp.start());
select is(t.redriven, 3::bigint, 'it goes on at its pace when they have started, even if they wait for a retry') from rdq.tick() t;
select is(r.state_reason, 'it keeps to its pace', 'and says so no longer') from rdq.runs l, rdq.run_status(l.run_id) r;
rollback to dead;

select rdq.pause_lane('q', 'a');
select rdq.submit('q', 'h', 'not of the redrive');
select rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 0.25, "slow_start": false}');
select rdq.cancel(d.task_id) from rdq.due d where d.lane_id is not null;
select pg_temp.pass('1 minute');
select is(t.redriven, 3::bigint, 'other tasks that are overdue do not hold it up') from rdq.tick() t;
rollback to dead;

-- The head of a strict lane has died last, so the tasks that are sent first wait for it.
select rdq.alter_queue('r', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('b', 5, 'r');
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select pg_temp.start(queue => 'r');
update rdq.dead set dead_at = clock_timestamp() where task_id = pg_temp.id('b1');
select rdq.start_run('redrive', '{"queue": "r"}', '{"per_second": 0.25, "slow_start": false}');
select pg_temp.pass('1 minute');
select is(t.redriven, 2::bigint, 'nor do tasks that wait for a dead letter, which it may still have to send') from rdq.tick() t;

select * from finish();
rollback;
