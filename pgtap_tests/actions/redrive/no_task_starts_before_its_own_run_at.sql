begin;
\ir ../../helpers/runs.psql
select plan(23);

select now() + '30 days' as later, now() + '31 days' as deadline \gset
select rdq.submit('q', 'h', 's1', run_at => :'later', give_up_at => :'deadline') as id \gset
select rdq.cancel(:'id');
savepoint cancelled;

select matches(advice, 'A redrive keeps its start', 'why says so') from rdq.why(:'id');
select is(next_attempt_at, :'later', 'one task') from rdq.redrive(:'id');
select matches(pg_temp.hint_of(format('select rdq.retry_now(%L)', :'id')), 'cancel it.*run_at', 'retry_now names the way');
select is(give_up_at, :'deadline', 'which keeps its deadline') from rdq.due;
rollback to cancelled;
select throws_ok(
  format($$select rdq.redrive(%L, give_up_at => now() + '1 day')$$, :'id'), 'RD002', null, 'no deadline before its start'
);
select rdq.redrive(:'id', run_at => now());
select is(pg_temp.start(), 's1', 'a run_at of now runs it at once');
select rdq.fail(l.task_id, l.claim_token, 'E', error_class => 'PERMANENT') from rdq.lease l;
select rdq.redrive(:'id');
select is(pg_temp.start(), 's1', 'and so does the next redrive');
rollback to cancelled;
select rdq.redrive(:'id', run_at => now() + '40 days');
select rdq.cancel(:'id');
select rdq.redrive(:'id');
select is((due_at, give_up_at), (now() + '40 days', now() + '41 days'), 'the run_at of a redrive lasts') from rdq.due;
rollback to cancelled;
select rdq.archive(:'id');
select rdq.start_run('redrive', options => '{"per_second": 5}', task_ids => array[:'id'::uuid]);
select is(due_at, :'later', 'from the archive, at a pace') from rdq.due;

-- Thirty scheduled tasks, and thirty that are due.
rollback to cancelled;
select rdq.submit('q', 'h', 's' || n, run_at => :'later') from generate_series(2, 30) n;
select pg_temp.put('_', 30);
select rdq.start_run('cancel', '{"queue": "q"}');
select matches(warnings::text, '30 are scheduled for later', 'a preview counts them')
from rdq.preview_run('redrive', '{"dead_reason": "CANCELLED"}');
select pg_temp.run('redrive', '{"dead_reason": "CANCELLED"}') as run \gset
select is(count(*), 10::bigint, 'they take no place in a slow start') from rdq.due where due_at < :'later';
savepoint begun;
select is(pg_temp.worked(:'run', 4), 'DONE 60', 'nor does it wait for them');
select is((succeeded, state_reason), (30::bigint, '30 scheduled for later'::text), 'and they wait')
from rdq.run_status(:'run');
select is(is_over, true, 'no watch waits for them') from rdq.run_status(:'run');
savepoint sent;
update rdq.task set run_at = now() where id = :'id';
select is(is_over, false, 'unless the time of one has come') from rdq.run_status(:'run');
select rdq.cancel(:'id');
select is((is_over, state_reason), (true, '29 scheduled for later'::text), 'and until it has ended')
from rdq.run_status(:'run');
rollback to sent;
select is(reverted, 30::bigint, 'a revert takes them back') from rdq.revert_run(:'run');
rollback to begun;
select pg_temp.fail(pg_temp.start());
select matches(pg_temp.ticked(:'run'), '^HALTED', 'they hide no failures');

rollback to cancelled;
select rdq.submit('q', 'h', 'f1', run_at => :'later', error => '{"type": "E", "class": "TRANSIENT"}');
select pg_temp.run('redrive');
select is(pg_temp.start(), '', 'a submitted failure keeps its run_at too');

rollback to cancelled;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select rdq.submit('q', 'h', 'a1', lane => 'a', dedupe_key => 'k');
select rdq.submit('q', 'h', 'a2', lane => 'a', run_at => :'later');
select pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
select is(pg_temp.dead(), 'a1 PERMANENT, a2 BEHIND, s1 CANCELLED', 'a scheduled task is parked');
savepoint parked;
select rdq.redrive(pg_temp.id('a1'));
select rdq.tick();
select is(due_at, :'later', 'it follows its head at its own time') from rdq.due where task_id = pg_temp.id('a2');
rollback to parked;
select rdq.withdraw('q', 'k');
select is(due_at, :'later', 'also if the head is withdrawn') from rdq.due where task_id = pg_temp.id('a2');

rollback to cancelled;
update rdq.task set run_at = now() - interval '2 days', give_up_at = now() - interval '1 day';
select matches(advice, 'Its deadline has passed', 'why names a deadline that has passed') from rdq.why(:'id');

select * from finish();
rollback;
