begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/canary.psql
select plan(25);

select pg_temp.die(8);
select redrive_id as id
from rdq.redrive_where('q', fingerprint => (select min(fingerprint) from rdq.dead), canary => 5, reason => 'fixed') \gset
select is(
  (r.state, r.state_reason, r.filter - 'fingerprint' = '{"queue": "q"}', r.matched, r.sent, r.undecided, r.canary, r.locked,
    r.reason)::text,
  '(RUNNING,,t,8,5,5,5,0,fixed)', 'the view shows it')
from rdq.redrives r;
select is(s::text, r::text, 'and so does its status') from rdq.redrives r, rdq.redrive_status(:'id') s;
select is(p::text, '("KeyError in charge: no amount",f,,0,,[])', 'the progress names its cause') from rdq.redrive_progress(:'id') p;
select is(g::text, '(f,)', 'a canary is no slow start') from rdq.redrive_slow_start(:'id') g;

select pg_temp.work(5, 'KeyError');
select is(pg_temp.ticked(:'id'), 'RUNNING', 'without fail_fast it waits for a death');
select is((p.summary, p.retrying, p.next_attempt_at, p.failures)::text, (s.setback, 5, s.next_attempt_at, s.failures)::text,
  'failures are told')
from rdq.redrive_progress(:'id') p, rdq.run_status(:'id') s;
update rdq.due set due_at = clock_timestamp();
select pg_temp.work(1, null), pg_temp.work(1, 'A', 'PERMANENT'), pg_temp.work(1, 'B', 'PERMANENT'), pg_temp.work(1, 'C', 'PERMANENT');
select is(pg_temp.ticked(:'id'), 'HALTED: 3 of a canary of 5 died again: A, B and more, other causes', 'the halt is about the deaths');
select is(o::text, '(3,,,,,)', 'the outlook counts those') from rdq.redrive_outlook(:'id') o;

select throws_ok(format($$select rdq.resume_redrive_as_seen(%L, 'blind', now())$$, :'id'), 'RD004', null, 'a halt must have been seen');
select rdq.resume_redrive_as_seen(:'id', 'a', clock_timestamp()), rdq.pause_redrive(:'id', 'b'), rdq.resume_redrive(:'id', 'c');
select rdq.alter_redrive(:'id', 0.5, 'd'), rdq.cancel_redrive(:'id', 'e');
select is((r.state, r.state_reason, r.per_second)::text, '(CANCELLED,e,0.5)', 'it is steered') from rdq.redrives r;
select is(to_jsonb(r), '{"reverted": 1, "skipped": 4, "skipped_why": {"dead": 3, "succeeded": 1}}', 'and reverted')
from rdq.revert_redrive(:'id', 'f') r;
select is(string_agg(split_part(a.action, '_', 1) || ' ' || a.reason, ', ' order by a.id),
  'resume a, pause b, resume c, alter d, cancel e, revert f', 'each call with its reason')
from rdq.audit_log a where a.redrive_id = :'id' and length(a.reason) = 1;

select purge_id from rdq.start_purge('q') \gset
select throws_ok(format('select rdq.' || c.call, :'purge_id'), 'RD003', null, c.call || ' knows no purge')
from unnest(array[
  'redrive_status(%L)', 'redrive_progress(%L)', 'redrive_outlook(%L)', 'redrive_slow_start(%L)', 'pause_redrive(%L)',
  'resume_redrive(%L)', 'cancel_redrive(%L)', 'alter_redrive(%L, 1)', 'revert_redrive(%L)'
]) c (call);

select pg_temp.die(3), rdq.create_queue('r');
select redrive_id as id from rdq.redrive_where('q', spread => '3000 s', to_queue => 'r', to_handler => 'g', to_handler_version => '2') \gset
select pg_temp.pass('1 hour'), pg_temp.ticked(:'id');
select is(concat_ws(' ', s.per_second, s.to_queue, s.to_handler, s.to_handler_version), '0.001 r g 2', 'pace and target are shown')
from rdq.redrive_status(:'id') s;
select is(s.state_reason, 'it waits for tasks that are overdue', 'and why it stands still') from rdq.redrive_status(:'id') s;
select rdq.purge(d.task_id) from rdq.dead d;
select rdq.alter_redrive(:'id', null), pg_temp.ticked(:'id');
select is(s.skipped_why, '{"no_span": 0, "key_held": 0, "no_longer_dead": 2}', 'and what others took') from rdq.redrive_status(:'id') s;

select pg_temp.die(11);
select redrive_id as id from rdq.dlq_redrive('{"queue": "q"}', '{"slow_start": true}') \gset
select is(g::text, '(t,10)', 'a slow start has its limit') from rdq.redrive_slow_start(:'id') g;

select * from finish();
rollback;
