-- A function that built a row of one of these tables by position would fail here.
begin;
select plan(3);

select format('alter table rdq.%I add column from_a_later_release integer', name)
from unnest('{task,due,lease,attempt,queue,lane,turn,gate,stopping}'::text[]) name \gexec

select rdq.create_queue('q', '{"ladder": ["0"], "max_attempts": 1, "lane_max_running": 3, "breaker": {}}');
select rdq.set_lane('q', 'a', '{"weight": 2}'), rdq.submit('q', 'h', 'x', lane => 'a', dedupe_key => 'k');
select rdq.submit_many('q', '[{"handler": "h", "payload": "y", "lane": "a", "error": {"type": "E"}}]');
select rdq.release(array_agg(task_id), array_agg(claim_token)) from rdq.claim('{q}', 'w', 9);
select is(array_agg(f.status), '{DEAD,DEAD}', 'tasks are submitted, released and buried')
from rdq.claim('{q}', 'w', 9) c, rdq.fail(c.task_id, c.claim_token, 'E') f;
select is(r.done, 2::bigint, 'redriven') from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;
select is(array_agg(rdq.complete(task_id, claim_token)), '{t,t}', 'and completed') from rdq.claim('{q}', 'w', 9);

select * from finish();
rollback;
