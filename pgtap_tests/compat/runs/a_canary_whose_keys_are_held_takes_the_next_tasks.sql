begin;
\ir ../../helpers/common.psql
select plan(4);

select rdq.create_queue('q');
select rdq.cancel(rdq.submit('q', 'h', n::text, dedupe_key => n::text)) from generate_series(1, 4) n;
select rdq.submit('q', 'twin', n::text, dedupe_key => n::text) from generate_series(2, 4) n;

select * from rdq.redrive_where(queue => 'q', dead_reason => 'CANCELLED', canary => 3) \gset
select is(array[:'state', :'sent', :'skipped'], '{RUNNING,1,3}', 'the one that can be sent is the canary');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 10) c;
select rdq.tick();
select is(
  array[s.state, s.sent::text, s.skipped_why ->> 'key_held'], '{DONE,1,3}', 'it counts each once')
from rdq.redrive_status(:'redrive_id') s;

select rdq.purge(task_id) from rdq.dead_letters;
select * from rdq.redrive_where(since => '-infinity', canary => 2) \gset
select is(:'state'::text, 'DONE', 'where nothing matches it is done');
select is(count(*), 0::bigint, 'and nothing is left open') from rdq.redrives where state = 'RUNNING';

select * from finish();
rollback;
