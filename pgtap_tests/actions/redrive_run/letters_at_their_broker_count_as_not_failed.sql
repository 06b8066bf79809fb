begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/brokers.psql
select plan(4);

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
  return (select concat_ws(': ', s.state, s.done, case s.state when 'HALTED' then s.state_reason end)
    from rdq.runs r, rdq.run_status(r.run_id) s);
end
$$;
select rdq.alter_queue('billing', '{"max_attempts": 1}');
select length(pg_temp.take(array(select pg_temp.letter('m' || n) from generate_series(1, 1100) n)));
select rdq.start_run('redrive', '{"queue": "billing"}', '{"slow_start": false}');
select is(pg_temp.send(), 1000, 'the first step is sent');
select rdq.pause_queue('billing');
select pg_temp.come_back(20);
select is(pg_temp.ticked(), 'RUNNING: 1000', '20 of 1,000 coming back halt nothing');
select length(pg_temp.come_back(479));
select is(pg_temp.ticked(), 'RUNNING: 1000', 'nor does just under half');
select pg_temp.come_back(1);
select is(pg_temp.ticked(), 'HALTED: 1000: 500 of 1000 finished or returned tasks died again: KeyError, the same cause, judging by 100 of them',
  'half of them do');

select * from finish();
rollback;
