begin;
\ir ../../helpers/common.psql
select plan(2);

select from rdq.create_queue('q');

select rdq.submit(
  'q', 'h', 'x', run_at => now() + '1 hour', give_up_at => now() + '59 minutes', error => '{"type": "Timeout"}'
) as id \gset
select is((select dead_reason from rdq.tasks where task_id = :'id'), 'DEADLINE', 'it is a dead letter at once');
select throws_ok(
  $$ select rdq.submit('q', 'h', 'x', run_at => now() + '1 hour', give_up_at => now() + '59 minutes') $$,
  'RD002', null, 'work that has not been tried is refused'
);

select * from finish();
rollback;
