begin;
select no_plan();

select is(array(
  select s from generate_series(300, 599) s
  where rdq._answer_class(jsonb_build_object('status', s, 'headers', v.headers::jsonb)) = 'TRANSIENT'
), coalesce(v.statuses, array(select generate_series(400, 499)) || 503), v.headers)
from (values
  ('{"Retry-After": "300"}', null::integer[]),
  ('{"retry-after": "0"}', null),
  ('{"retry-after": "0", "x-ratelimit-remaining": "0", "x-ratelimit-reset": "9"}', null),
  ('{"retry-after": "Sun, 06 Nov 1994 08:49:37 GMT"}', null),
  ('{"retry-after-ms": "20"}', null),
  ('{"retry-after": "soon"}', '{408,425,429,503}'),
  ('{"retry-after": ""}', '{408,425,429,503}'),
  ('{"x-ratelimit-remaining": "0", "x-ratelimit-reset": "9"}', '{403,408,425,429,503}')
) v (headers, statuses);

select ok(min(w.wait) >= '9:00' and max(w.wait) between '9:02' and '9:05', 'jitter adds minutes to nine hours')
from (select rdq._requested_wait('{"retry_after": 32400}', '1 hour', 0.2, null) from generate_series(1, 100)) w (wait);

select rdq.create_queue('q', '{"backoff_base": 0}');
select rdq.submit('q', 'h', 'x', error => '{"type": "http.409", "chains": [[{"status": 409, "headers": {"retry-after": "0"}}]]}');
select is(
  (select r.in_doubt from rdq.claim('{q}', 'w') c, rdq.redelivery(c.task_id, c.claim_token) r), false, 'such a 409 leaves no doubt'
);

select * from finish();
rollback;
