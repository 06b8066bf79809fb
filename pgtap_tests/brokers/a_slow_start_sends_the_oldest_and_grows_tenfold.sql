begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(5);

create function pg_temp.ticked() returns text
language plpgsql
as $$
begin
  perform rdq.tick();
  return (select concat_ws(': ', r.state, r.done, case when r.state <> 'RUNNING' then r.state_reason end)
    from rdq.runs l, rdq.run_status(l.run_id) r);
end
$$;
select length(pg_temp.take(array(
  select pg_temp.letter('m' || n, pg_temp.ago(interval '1 day' - n * interval '1 minute')) from generate_series(1, 200) n
)));
select rdq.start_run('redrive', '{"queue": "billing"}') is null;
select set_eq('select task_id from rdq.due', $$ select pg_temp.id('m' || n) from generate_series(1, 10) n $$, 'the ten oldest go first');
select pg_temp.send();
select is(pg_temp.ticked(), 'RUNNING: 10', 'confirms earn nothing');
select pg_temp.pass('6 minutes');
select pg_temp.settle();
select is(pg_temp.ticked(), 'RUNNING: 120', 'each presumed success lets ten more out');

create function pg_temp.come_back(number integer) returns integer
language sql
return length(pg_temp.take(array(
  select pg_temp.letter('back' || l.task_id, jsonb_build_object('marker', l.task_id || '/' || l.attempt_no)) from rdq.lease l limit number
)));
select pg_temp.send();
select pg_temp.come_back(59);
select is(pg_temp.ticked(), 'RUNNING: 120', 'letters that wait for their window were tried');
select pg_temp.come_back(1);
select is(pg_temp.ticked(), 'HALTED: 120: 60 of 120 tried tasks failed again: KeyError, the same cause', 'and half of all halt it');

select * from finish();
rollback;
