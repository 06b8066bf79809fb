begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"ladder": [1], "backoff_cap": "10 minutes", "jitter": 1}'), pg_temp.put('a b c d e'), pg_temp.start();
select pg_temp.report(v.task, format('{"chains": [[{"status": %s, "headers": %s}]]}', v.status, v.headers)::jsonb)
from (values
  ('a1', 429, '{"x-ratelimit-remaining": "0, 0", "x-ratelimit-reset": "1, 1400000"}'),
  ('b1', 403, '{"ratelimit": "month;r=0;t=1400000", "retry-after": "0"}'),
  ('c1', 429, '{"x-ratelimit-reset-after": "1400000"}'),
  ('d1', 503, '{"ratelimit-remaining": "0", "ratelimit-reset": "4000000000"}'),
  ('e1', 429, '{"x-ratelimit-reset": "1400000", "retry-after": "1800"}')
) v (task, status, headers);

select is(array_agg(pg_temp.breaker(l.name)), '{OPEN 10,OPEN 10,OPEN 10,OPEN 10,OPEN 30}', 'only Retry-After holds a lane for longer')
from unnest('{a,b,c,d,e}'::text[]) l (name);
select is(string_agg(t.lane, ' ' order by t.lane), 'a b c d', 'or a task, even with jitter')
from rdq.attempt a join rdq.tasks t using (task_id) where t.next_attempt_at - a.finished_at = '10 minutes';

select * from finish();
rollback;
