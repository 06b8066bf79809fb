begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/brokers.psql
select plan(7);

create function pg_temp.come_back(number integer) returns text
language sql
return pg_temp.take(array(
  select pg_temp.letter('back' || l.task_id, jsonb_build_object('marker', l.task_id || '/' || l.attempt_no)) from rdq.lease l limit number
));
create function pg_temp.ticked() returns text
language plpgsql
as $$
begin
  perform rdq.tick();
  return (select concat_ws(': ', r.state, r.sent, r.state_reason) from rdq.redrives r limit 1);
end
$$;
select rdq.alter_queue('billing', '{"max_attempts": 1}');
select length(pg_temp.take(array(select pg_temp.letter('m' || n) from generate_series(1, 1100) n)));
select r.redrive_id from rdq.redrive_where('billing', canary => 5, halt_at => 0.5, halt_min => 20) r \gset
select pg_temp.ticked();
select is(pg_temp.send(), 5, 'the canary is sent');
select is(pg_temp.ticked(), 'RUNNING: 5', 'confirms do not release the rest');
select pg_temp.pass('6 minutes');
select pg_temp.settle();
select is(pg_temp.ticked(), 'RUNNING: 1005', 'presumed successes do');
select rdq.pause_queue('billing') where pg_temp.send() = 1000;
select pg_temp.come_back(20);
select is(pg_temp.ticked(), 'RUNNING: 1005', '20 of 1,000 coming back halt nothing');
select length(pg_temp.come_back(482));
select is(pg_temp.ticked(), 'RUNNING: 1005', 'nor does just under half');
select pg_temp.come_back(1);
select is(pg_temp.ticked(), 'HALTED: 1005: 503 of 1005 finished or returned tasks died again: KeyError, the same cause, judging by 100 of them',
  'half of them do');

select rdq.cancel_redrive(:'redrive_id');
select rdq.cancel_where('billing');
select rdq.resume_queue('billing');
select rdq.alter_queue('billing', '{"max_attempts": 8}');
select rdq.dlq_redrive('{"queue": "billing", "dead_reason": "DEAD_LETTERED"}', '{"canary": 3, "fail_fast": true}') is null;
select pg_temp.ticked(), pg_temp.send();
select pg_temp.come_back(1);
select is(pg_temp.ticked(), 'HALTED: 3: 1 of a canary of 3 failed again: KeyError, the same cause', 'one comeback halts a canary');

select * from finish();
rollback;
