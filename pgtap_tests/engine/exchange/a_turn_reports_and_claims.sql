begin;
select plan(5);
\ir ../../helpers/common.psql

select rdq.create_queue('q');
select rdq.submit('q', 'h', n::text) from generate_series(1, 3) n;

create temp table first as select * from rdq.exchange('{}', '{}', null, '{q}', 'tester', 2, '1 minute', 'v1');
select pg_temp.rows_are(
  $$ select convert_from(payload, 'UTF8'), attempt_no, queue, lease_expires_at - claimed_at, status from first $$,
  $$ values ('1', 1, 'q', interval '1 minute', null), ('2', 1, 'q', '1 minute', null) $$,
  'without reports it is a claim'
);

create temp table second as
select e.*
from (select array_agg(f.task_id) as ids, array_agg(f.claim_token) as tokens from first f) f
cross join lateral rdq.exchange(f.ids, f.tokens, null, '{q}', 'tester', 2) e;
select pg_temp.rows_are(
  'select convert_from(payload, ''UTF8''), claim_token is not null from second', $$ values ('3', true) $$,
  'successes have no row, only what is claimed next'
);
select pg_temp.rows_are(
  'select t.status from rdq.tasks t join first f using (task_id)', $$ values ('SUCCEEDED'), ('SUCCEEDED') $$,
  'they are recorded'
);

select is_empty(
  $$
    select e.*
    from second s
    cross join lateral rdq.exchange(array[s.task_id], array[s.claim_token], '{null}', null, null, 0) e
  $$,
  'with max_tasks 0 it only reports, whatever the queues are'
);
select is(count(*), 3::bigint, 'one attempt each') from rdq.attempt where outcome = 'SUCCEEDED';

select * from finish();
rollback;
