begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue(q.name) from (values ('a'), ('b')) q (name);
select pg_temp.write_dead(q.name, 10003) from (values ('a'), ('b')) q (name);
select r.run_id as first from rdq.start_run('redrive', '{"queue": "a"}', '{"slow_start": false}', max_tasks => 10000) r \gset
select r.run_id as second from rdq.start_run('redrive', '{"queue": "b"}', '{"slow_start": false}', max_tasks => 10000) r \gset

select t.redriven from rdq.tick(max_tasks => 2) t \gset
select is(:redriven, 2, 'of two running redrives at most max_tasks tasks');
select is(count(*), 4::bigint, 'as many as it says were sent') from rdq.dead;
do $$
begin
  for turn in 1..3 loop
    perform rdq.tick(max_tasks => 2);
  end loop;
end
$$;
select is(
  array[f.state, s.state], '{DONE,DONE}', 'each comes to its end')
from rdq.run_status(:'first') f
cross join rdq.run_status(:'second') s;

select * from finish();
rollback;
