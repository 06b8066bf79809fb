begin;
\ir ../../helpers/runs.psql
select plan(24);

select rdq.submit('q', 'h', '{"n": 1}'::json) as id \gset
select rdq.save_checkpoint(c.task_id, c.claim_token, '60') from rdq.claim('{q}', 'w') c;
select rdq.cancel(:'id');
select rdq.envelope(:'id') as was \gset

create temporary table edit (call text);
insert into edit values
  ($$redrive(%L, '{"n": 2}'::json)$$), ($$redrive(%L, patch => '{"n": 2}')$$),
  ($$redrive(%L, to_handler => 'g')$$), ($$redrive(%L, to_handler_version => '2')$$),
  ($$start_run('redrive', task_ids => '{%s}', payloads => '{1}')$$),
  ($$start_run('redrive', task_ids => '{%s}', patches => array['{"n": 2}'::jsonb])$$),
  ($$start_run('redrive', options => '{"patch": {"n": 2}}', task_ids => '{%s}')$$),
  ($$preview_run('redrive', options => '{"to_handler": "g"}', task_ids => '{%s}')$$);
select throws_like('select rdq.' || format(e.call, :'id'), '%has a checkpoint%', e.call) from edit e;
select is(rdq.envelope(:'id'), :'was', 'the refusals have changed nothing');
select throws_ok(
  format('select rdq.redrive(%L, keep_checkpoint => true, clear_checkpoint => true)', :'id'), 'RD002', null, 'not both'
);

create function pg_temp.claimed() returns text
language sql
return (
  select concat_ws(' ', convert_from(c.payload, 'UTF8'), (select s.value from rdq.saved_value s))
  from rdq.claim('{q}', 'w') c
);
savepoint dead;
select rdq.redrive(:'id', patch => '{"n": 2}', keep_checkpoint => true);
select is(pg_temp.claimed(), '{"n": 2} 60', 'one task keeps it');
rollback to dead;
select rdq.redrive(:'id', patch => '{"n": 2}', clear_checkpoint => true);
select is(pg_temp.claimed(), '{"n": 2}', 'or starts over');
rollback to dead;
select pg_temp.run('redrive', '{"dead_reason": "CANCELLED"}', '{"patch": {"n": 2}, "keep_checkpoint": true}') as run \gset
select is(pg_temp.claimed(), '{"n": 2} 60', 'a run keeps it');
select is(options, '{"slow_start": true, "keep_checkpoint": true}', 'and says so') from rdq.run_status(:'run');
rollback to dead;
select pg_temp.run('redrive', '{"dead_reason": "CANCELLED"}', '{"patch": {"n": 2}, "clear_checkpoint": true}');
select is(pg_temp.claimed(), '{"n": 2}', 'or clears it');
rollback to dead;
select rdq.redrive(:'id', '{"n": 1}'::json, to_handler => 'h', headers => '{"a": "b"}');
select is(pg_temp.claimed(), '{"n": 1} 60', 'the same payload and handler need no decision');

rollback to dead;
select rdq.set_checkpoint(:'id', null), rdq.pause_queue('q');
select pg_temp.run('redrive', '{"dead_reason": "CANCELLED"}', '{"patch": {"n": 2}}') as run \gset
select rdq.set_checkpoint(:'id', '60'), rdq.resume_queue('q'), pg_temp.ticked(:'run');
select is(skipped_why, '{"checkpoint": 1}', 'a run skips a letter that gets one later') from rdq.run_status(:'run');
select is(payload, '{"n": 1}', 'and does not edit it') from rdq.payloads;

rollback to dead;
select pg_temp.run('redrive', '{"dead_reason": "CANCELLED"}', '{"patch": {"n": 2}, "clear_checkpoint": true}') as run \gset
select rdq.save_checkpoint(c.task_id, c.claim_token, '70') from rdq.claim('{q}', 'w') c;
select rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT') from rdq.lease;
select rdq.revert_run(:'run');
select throws_ok(format('select rdq.redrive(%L)', :'id'), 'RD004', null, 'one of a reverted edit needs a decision too');
select pg_temp.run('redrive') as run \gset
select is(skipped_why, '{"checkpoint": 1}', 'a run skips its letter') from rdq.run_status(:'run');
select matches(warnings::text, 'unless you give keep_checkpoint', 'as its preview says')
from rdq.preview_run('redrive', '{"queue": "q"}');
savepoint doubted;
select pg_temp.run('redrive', options => '{"keep_checkpoint": true}');
select is(pg_temp.claimed(), '{"n": 1} 70', 'unless it is told to keep it');
rollback to doubted;
select lives_ok(format('select rdq.redrive(%L, clear_checkpoint => true)', :'id'), 'one task can start over');
select is(pg_temp.claimed(), '{"n": 1}', 'with its old payload');

select * from finish();
rollback;
