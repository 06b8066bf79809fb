begin;
select plan(3);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"ladder": [0], "jitter": 0}');
select rdq.submit('q', 'h' || n, 'x') from generate_series(1, 5) n;
create temp table held as
select c.task_id, c.claim_token, row_number() over (order by c.handler) as place from rdq.claim('{q}', 'tester', 5) c;
select rdq.complete(task_id, claim_token) from held where place = 5;

create temp table answers as
select e.*, h.place
from (select array_agg(task_id order by place) as ids, array_agg(claim_token order by place) as tokens from held) a
cross join lateral rdq.exchange(a.ids, a.tokens, array[
  null,
  '{"class": "TRANSIENT"}',
  '{"class": "PERMANENT"}',
  'null',
  null
]::jsonb[], '{q}', 'tester', 9) e
join held h on h.task_id = e.task_id;

select pg_temp.rows_are(
  $$
    select place, status, error_class, dead_reason, stale, next_attempt_at is not null
    from answers
    where claim_token is null
    order by place
  $$,
  $$
    values
      (2::bigint, 'PENDING', 'TRANSIENT', null, false, true),
      (3, 'DEAD', 'PERMANENT', 'PERMANENT', false, false),
      (5, 'SUCCEEDED', null, null, true, false)
  $$,
  'a failure and a report that came too late'
);
select pg_temp.rows_are(
  $$ select place, attempt_no, attempt_count, status from answers where claim_token is not null $$,
  $$ values (2::bigint, 2, 2, null::text) $$,
  'what is due again at once can be claimed in the same turn'
);
select pg_temp.rows_are(
  $$ select h.place, t.status from rdq.tasks t join held h using (task_id) order by h.place $$,
  $$ values (1::bigint, 'SUCCEEDED'), (2, 'IN_FLIGHT'), (3, 'DEAD'), (4, 'SUCCEEDED'), (5, 'SUCCEEDED') $$,
  'every task is where it belongs'
);

select * from finish();
rollback;
