begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/failing_queue.psql
select plan(6);

create function pg_temp.die_in(queue text, number integer, error_type text, lanes integer) returns void
language plpgsql
as $$
begin
  for n in 1 .. number loop
    perform rdq.submit(queue, 'charge', n::text, lane => 'lane-' || n % nullif(lanes, 0),
      error => jsonb_build_object('type', replace(error_type, '#', n::text), 'class', 'PERMANENT'));
  end loop;
end
$$;
create temporary view sent as
select t.queue, t.lane, convert_from(t.payload, 'UTF8')::integer as number, a.error_type
from rdq.due d join rdq.task t on t.id = d.task_id join rdq.attempt a on a.task_id = t.id;
select rdq.create_queue(q.name) from unnest('{lanes,causes,paused}'::text[]) q (name);

select pg_temp.die_in('q', 200, 'KeyError', 0), pg_temp.start_slowly();
select is(count(distinct (s.number - 1) / 20), 10::bigint, 'each tenth of the ages has one') from sent s where s.queue = 'q';

select pg_temp.die_in('lanes', 200, 'KeyError', 5), pg_temp.start_slowly(queue => 'lanes');
select is(array(select count(*) from sent s where s.queue = 'lanes' group by s.lane), '{2,2,2,2,2}', 'five equal lanes have two each');

select pg_temp.die_in('causes', 400, 'Large', 0), pg_temp.die_in('causes', 9, 'Small', 0), pg_temp.die_in('causes', 20, 'Single#', 0);
select pg_temp.start_slowly(queue => 'causes');
select is(
  array(select s.error_type || count(*) from sent s where s.queue = 'causes' group by s.error_type order by 1), '{Large9,Small1}',
  'a small cause is tried, and single letters do not outvote a large one');

select pg_temp.die_in('paused', 200, 'KeyError', 0), rdq.pause_queue('paused');
select pg_temp.start_slowly(queue => 'paused') as id \gset
select is(array[s.done::text, s.held_up_by::text], array['0', '{"queue_paused": 200}'], 'it waits for a paused queue')
from rdq.run_status(:'id') s;
select rdq.cancel_run(r.run_id) from rdq.runs r where r.run_id <> :'id';
select rdq.resume_queue('paused'), rdq.tick();
select is(count(distinct (s.number - 1) / 20), 10::bigint, 'and then spreads them all the same') from sent s where s.queue = 'paused';

select rdq.create_queue('strict', '{"lane_order": "strict"}');
select pg_temp.die_in('strict', 30, 'KeyError', 3), pg_temp.start_slowly(queue => 'strict');
select is(array_agg(s.number order by s.number), '{1,2,3,4,5,6,7,8,9,10}', 'strict lanes get the oldest first') from sent s where s.queue = 'strict';

select * from finish();
rollback;
