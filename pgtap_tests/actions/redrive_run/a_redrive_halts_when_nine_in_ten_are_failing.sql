begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(5);

select pg_temp.die(300);
select rdq.pause_queue('q');
select run_id as id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') \gset
select rdq.resume_queue('q');
create function pg_temp.step(run_id uuid) returns text
language plpgsql
as $$
begin
  perform rdq.tick(25);
  return (select concat_ws(': ', s.state, case when s.state <> 'RUNNING' then s.state_reason end) from rdq.run_status(run_id) s);
end
$$;
select pg_temp.step(:'id');
select pg_temp.work(19, 'KeyError');
select is(pg_temp.step(:'id'), 'RUNNING', 'fewer than twenty were tried');
select pg_temp.work(3, null), pg_temp.work(7, 'KeyError');
select is(pg_temp.step(:'id'), 'RUNNING', '26 of 29 are too few');
select pg_temp.work(1, 'KeyError');
select is(pg_temp.step(:'id'), 'HALTED: 27 of 30 tried tasks failed again: KeyError, the same cause', 'nine in ten halt it');

select rdq.resume_run(:'id');
select is(pg_temp.step(:'id'), 'RUNNING', 'a resume forgets them');
select pg_temp.work(20, 'KeyError');
select alike(pg_temp.step(:'id'), 'HALTED: 20 of 20 %', 'but not those that fail later');

select * from finish();
rollback;
