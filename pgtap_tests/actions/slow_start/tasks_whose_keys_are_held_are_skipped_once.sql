begin;
\ir ../../helpers/common.psql
select plan(4);

select rdq.create_queue('q');
select rdq.cancel(rdq.submit('q', 'h', n::text, dedupe_key => n::text)) from generate_series(1, 4) n;
select rdq.submit('q', 'h', 'twin', dedupe_key => n::text) from generate_series(2, 4) n;

select * from rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}') \gset
select is(array[:matched, :done], '{4,1}', 'the one that can be sent goes');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 10) c;
select rdq.tick();
select is(
  array[s.state, s.done::text, s.skipped_why ->> 'key_held'], '{DONE,1,3}', 'it counts each once')
from rdq.run_status(:'run_id') s;

select rdq.purge(task_id) from rdq.dead_letters;
select * from rdq.start_run('redrive', '{"since": "-infinity"}') \gset
select is(:'state'::text, 'DONE', 'where nothing matches it is done');
select is(count(*), 0::bigint, 'and nothing is left open') from rdq.runs where state = 'RUNNING';

select * from finish();
rollback;
