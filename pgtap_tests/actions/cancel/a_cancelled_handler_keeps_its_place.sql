-- Until its worker reports, or its lease ends.
begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(30);

create temporary table token (name text, ids uuid[], tokens uuid[]);
create function pg_temp.cancel(name text) returns void
language sql
begin atomic
  insert into token select cancel.name, array[l.task_id], array[l.claim_token] from rdq.lease l where l.task_id = pg_temp.id(cancel.name);
  select rdq.cancel(pg_temp.id(cancel.name));
end;

select rdq.alter_queue('q', '{"lane_max_running": 1, "lease": "10 minutes"}');
select pg_temp.put('a', 9);
select pg_temp.start(), pg_temp.cancel('a1');
select is(pg_temp.status_of(pg_temp.id('a1')), 'DEAD', 'the task is dead at once');
select is(pg_temp.start(), '', 'but the next one does not start');
select is(concat_ws(' ', s.running, s.blocked_by, pg_temp.minutes(s.blocked_until)), '1 max_running 10', 'and the lane says why')
from rdq.lane_status('q', 'a') s;
select is(rdq.complete(ids[1], tokens[1]), false, 'the report is stale') from token where name = 'a1';
select is(pg_temp.start(), 'a2', 'and frees the place');

select pg_temp.cancel('a2'), pg_temp.start();
select rdq.fail(ids[1], tokens[1], 'Stopped') from token where name = 'a2';
select is(pg_temp.start(), 'a3', 'so does a failure');
select pg_temp.cancel('a3'), pg_temp.start();
select rdq.release(ids, tokens) from token where name = 'a3';
select is(pg_temp.start(), 'a4', 'and a release');
select pg_temp.cancel('a4'), pg_temp.start();
select is(e.payload, 'a5', 'an exchange gets the next task with its report')
from token, rdq.exchange(ids, tokens, null, '{q}', 'w') e where name = 'a4' and e.claim_token is not null;

select pg_temp.cancel('a5'), pg_temp.start(), pg_temp.pass('8 minutes');
select is_empty($$ select rdq.heartbeat(ids, tokens) from token where name = 'a5' $$, 'a heartbeat says that the task is lost');
select pg_temp.pass('8 minutes');
select is(pg_temp.start(), '', 'but renews the place');
select rdq.purge(pg_temp.id('a5'));
select is(pg_temp.start(), '', 'which a purge does not free');
select is(pg_temp.minutes(rdq.next_due_at('{q}')), 2, 'workers are told when it expires');
select pg_temp.pass('3 minutes');
select is(pg_temp.start(), 'a6', 'and then the lane goes on, without a tick');
select rdq.tick();
select is_empty('select * from rdq.stopping', 'a tick deletes what has expired');

select rdq.start_run('cancel', '{"queue": "q", "states": "running"}');
select rdq.set_lane('q', 'a', '{"max_running": 2}');
select is(pg_temp.start(lease => '1 day'), 'a7', 'a bulk cancel keeps places too');
select pg_temp.pass('11 minutes');
select is(pg_temp.start(), 'a8', 'a lane that was filled beside such a place gets it back in time');
select rdq.start_run('cancel', '{"queue": "q"}'), pg_temp.pass('2 days');

select rdq.alter_queue('q', '{"lane_max_running": null, "lane_order": "strict"}');
select pg_temp.put('s', 4);
select pg_temp.start(), pg_temp.cancel('s1');
select is(s.blocked_by, 'dead_head', 'a strict lane stops at the cancelled task') from rdq.lane_status('q', 's') s;
select rdq.redrive(pg_temp.id('s1'));
select is(pg_temp.start(), '', 'which does not run beside its own handler after a redrive');
select is(w.cause, 'order', 'and says so') from rdq.why_waiting(pg_temp.id('s1')) w;
select rdq.cancel(pg_temp.id('s1')), rdq.skip(pg_temp.id('s1'));
select is(pg_temp.start(), '', 'nor does the next one after a skip');
select pg_temp.pass('11 minutes');
select is(pg_temp.start(), 's2', 'until the lease has ended');
select pg_temp.cancel('s2'), rdq.skip(pg_temp.id('s2')), rdq.pause_lane('q', 's'), rdq.resume_lane('q', 's');
select is(pg_temp.start(), '', 'the end of a pause frees no place');
select rdq.resume_lane('q', 's', 'it hangs');
select is(pg_temp.start(), 's3', 'but an operator can resume a lane that waits for nothing else');
select is(a.affected, 1::bigint, 'which is audited') from rdq.audit a where a.reason = 'it hangs';

select rdq.alter_queue('r', '{"max_running": 1}');
select pg_temp.put('_', 3, 'r');
select pg_temp.start(queue => 'r'), pg_temp.cancel('_1');
select is(pg_temp.start(queue => 'r'), '', 'the limit of a queue counts it too');
select rdq.report(ids, tokens, array['{"still_running": true}'::jsonb]) from token where name = '_1';
select is(pg_temp.start(queue => 'r'), '', 'also after a report that the handler runs on');
select rdq.report(ids, tokens, '{null}') from token where name = '_1';
select is(pg_temp.start(queue => 'r'), '_2', 'but not after another');

insert into token select '_2', array[l.task_id], array[l.claim_token] from rdq.lease l where l.queue = 'r';
select pg_temp.report('_2', '{"type": "Timeout", "still_running": true}');
select is(pg_temp.start(queue => 'r'), '', 'a failure whose handler still runs keeps its place');
select rdq.release(ids, tokens) from token where name = '_2';
select is(pg_temp.start(queue => 'r'), '_3', 'until it is released');
select pg_temp.put('_', 1, 'r'), pg_temp.report('_3', '{"type": "rdq_runner.TimedOut"}');
select is(pg_temp.start(queue => 'r'), '_4', 'a timeout that does not say so keeps none');

select * from finish();
rollback;
