begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(2);

select rdq.create_queue('q'), rdq.create_queue('r'), pg_temp.write_dead('q', 100), pg_temp.write_dead('r', 2);
select run_id from rdq.start_run('redrive', '{}', '{"per_second": 0.001, "slow_start": false}', array(
  (select task_id from rdq.dead where queue = 'q' limit 5) union all select task_id from rdq.dead where queue = 'r'
)) \gset
select alike(
  p.warnings[1], (select count(*) - 95 from rdq.dead where queue = 'q') || ' also belong to redrive %',
  'of the tasks that the run has left, only those that match the filter count'
)
from rdq.preview_run('redrive', '{"queue": "q", "states": ["dead"]}') p;
select is(p.left_out, (select jsonb_build_object('redriving', count(*) - 95) from rdq.dead where queue = 'q'),
  'and a purge leaves out only those')
from rdq.preview_run('purge', '{"queue": "q"}') p;

select * from finish();
rollback;
