-- A dry run warns of, and a redrive waits for, the queue to which the dead letters go, and not the one in which they are.
begin;
\ir ../../helpers/common.psql
select plan(8);

select rdq.create_queue(q.name) from unnest('{old,new}'::text[]) q (name);
select rdq.submit('old', 'h', 'x', dedupe_key => 'k', error => '{"class": "TRANSIENT"}') as id \gset
select rdq.cancel(:'id');
select rdq.submit('old', 'h', 'x', dedupe_key => 'k');
create function pg_temp.warned_of_a_key(to_queue text) returns boolean
language sql
begin atomic
  select array_to_string(r.warnings, ' ') like '%dedupe key that a live task has%'
  from rdq.preview_run('redrive', '{"queue": "old", "dead_reason": "CANCELLED"}',
    jsonb_build_object('to_queue', warned_of_a_key.to_queue)) r;
end;
select is(pg_temp.warned_of_a_key(null), true, 'here a live task has its key');
select is(pg_temp.warned_of_a_key('new'), false, 'there none has');
select rdq.start_run('cancel', '{"queue": "old"}');
select rdq.submit('new', 'h', 'x', dedupe_key => 'k');
select is(pg_temp.warned_of_a_key(null), false, 'here none has');
select is(pg_temp.warned_of_a_key('new'), true, 'there a live task has its key');
select rdq.start_run('purge', '{"queue": "old"}');

-- Away from a paused queue, which is what one does while its receiver is down.
select pg_temp.write_dead('old', 3);
select rdq.pause_queue('old');
select is(array[r.state, r.done::text], '{DONE,3}', 'out of a paused queue it sends')
from rdq.start_run('redrive', '{"queue": "old"}', '{"to_queue": "new", "slow_start": false}') r;
select rdq.resume_queue('old');
select pg_temp.write_dead('old', 3);
select rdq.pause_queue('new');
select * from rdq.start_run('redrive', '{"queue": "old"}', '{"to_queue": "new", "slow_start": false}') \gset
select is(array[:'state', :'done'], '{RUNNING,0}', 'into a paused queue it does not');
select * from rdq.start_run('redrive', '{"queue": "old"}', '{"to_queue": "new"}') \gset slow_
select is(array[:'slow_state', :'slow_done'], '{RUNNING,0}', 'nor a slow start');
select rdq.cancel_run(:'slow_run_id');
select rdq.resume_queue('new');
select is(t.redriven, 3::bigint, 'until that is resumed') from rdq.tick() t;

select * from finish();
rollback;
