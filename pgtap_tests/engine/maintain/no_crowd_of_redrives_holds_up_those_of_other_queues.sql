begin;
\ir ../../helpers/common.psql
select plan(2);

select rdq.create_queue(q.name) from unnest('{crowded,other}'::text[]) q (name);
select pg_temp.write_dead(q.name, 3) from unnest('{crowded,other}'::text[]) q (name);
-- Those of a paused queue wait, and are tried at every tick.
select rdq.pause_queue('crowded');
select count(*) from generate_series(1, 300) n cross join lateral rdq.start_run('redrive', '{"queue": "crowded"}',
  jsonb_build_object('reason', n, 'slow_start', false));
select r.run_id as id from rdq.start_run('redrive', '{"queue": "other"}', '{"per_second": 0.001, "slow_start": false}') r \gset
update rdq.run r set next_due_at = now() - interval '1 hour' where r.run_id = :'id';
-- A paced redrive would wait for a task that has been due for two seconds.
update rdq.due set due_at = due_at + interval '1 hour';
select is(count(*), 301::bigint, 'redrives are under way') from rdq.runs r where r.state = 'RUNNING';

-- Chosen by chance, it has one turn in 301 where all are alike, and one in two where each queue has its turn.
select sum(t.redriven) from generate_series(1, 25) n cross join lateral rdq.tick(n) t;
select is(r.done, 2::bigint, 'that of the other queue goes on') from rdq.runs r where r.run_id = :'id';

select * from finish();
rollback;
