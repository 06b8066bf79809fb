-- A property, over generated queues with a task each. It knows no rule of rdq.claim_ahead, and only looks at what follows.
begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(10);
set local client_min_messages = warning;
select setseed(0.8);

-- Mostly the first one, so that many tasks differ from one that may wait in a single point.
create function pg_temp.draw(variadic choices anyarray) returns anyelement
language sql
as 'select choices[case when random() < 0.7 then 1 else 2 + floor(random() * (cardinality(choices) - 1)) end]';

do $$
declare
  name text;
begin
  for n in 1 .. 500 loop
    name := 'g' || n;
    perform rdq.create_queue(name, jsonb_strip_nulls(jsonb_build_object(
      'max_attempts', pg_temp.draw(6, 1, 2, 3, 4, 5), 'vanish_limit', pg_temp.draw(3, 1, 2, 4, 5),
      'ambiguous_attempts', pg_temp.draw(2, 1, 3, 4), 'max_releases', pg_temp.draw(2, 0, 1, 3, 4),
      'max_running', case when random() < 0.05 then 5 end, 'give_up_after', case when random() < 0.05 then '1 hour' end,
      'backoff_base', pg_temp.draw('0'::text, '2 hours'), 'backoff_cap', '2 hours'
    )));
    perform rdq.submit(
      name, 'h', 'x', max_attempts => pg_temp.draw(null::integer, 1, 2, 3, 4, 5),
      give_up_at => case when random() < 0.1 then now() + '1 hour' end, dedupe_key => case when random() < 0.1 then 'k' end,
      lane => case when random() < 0.05 then 'a' end, error => case when random() < 0.1 then '{"class": "TRANSIENT"}'::jsonb end
    );
    perform pg_temp.live_through(name, array(
      select ('{TRANSIENT,TRANSIENT,AMBIGUOUS,AMBIGUOUS,vanish,vanish,release,redrive}'::text[])[1 + floor(random() * 8)]
      from generate_series(1, floor(random() * 4)::integer)
    ));
  end loop;
end
$$;

create temporary table waiting as
select c.* from rdq.queue q cross join lateral rdq.claim_ahead(array[q.queue], 'ahead', 10) c;
select cmp_ok(count(*), '>', 50::bigint, 'many tasks wait') from waiting;
select cmp_ok(count(*), '>', 20::bigint, 'also retries') from waiting where attempt_no > 1;
select cmp_ok(count(*), '>', 200::bigint, 'and many do not') from rdq.due;

-- What the next worker gets of these tasks.
create function pg_temp.next_claims() returns table (task_id uuid, attempt_count integer)
language sql
begin atomic
  select c.task_id, c.attempt_count from waiting w cross join lateral rdq.claim(array[w.queue], 'next of ' || w.queue) c;
end;

-- The worker dies, and nobody notices for a day. What is found is kept in variables, because the savepoint undoes tables.
savepoint before_the_crash;
select pg_temp.pass('1 day');
select count(*) from rdq.reclaim(10000);
select pg_temp.pass('1 day');
select
  count(*) filter (where a.outcome is distinct from 'LEASE_EXPIRED' or d.task_id is null) as not_retried,
  count(*) filter (where a.detail ?| '{suspect,culprit}') as suspected
from waiting w
left join rdq.attempt a on (a.task_id, a.attempt_no) = (w.task_id, w.attempt_no)
left join rdq.due d on d.task_id = w.task_id \gset
select count(*) as too_late from waiting w join rdq.task t on t.id = w.task_id where t.give_up_at < now() \gset
select count(*) as twice from waiting w cross join lateral rdq.claim_ahead(array[w.queue], 'ahead', 10) \gset
select (select count(*) from waiting) - count(*) as not_run from pg_temp.next_claims() \gset
rollback to before_the_crash;

select is(:not_retried, 0, 'after a crash, none is dead');
select is(:suspected, 0, 'none is a suspect');
select is(:too_late, 0, 'none has missed its deadline');
select is(:twice, 0, 'none waits again before it has run');
select is(:not_run, 0, 'and each of them runs');

-- The worker gives them back, and the next one is stopped while they run.
select rdq.release(array_agg(task_id), array_agg(claim_token)) from waiting;
select set_eq('select * from pg_temp.next_claims()', 'select task_id, attempt_count from waiting', 'a release costs neither budget nor time');
select rdq.release(array_agg(task_id), array_agg(claim_token)) from rdq.lease;
select set_eq('select * from pg_temp.next_claims()', 'select task_id, attempt_count from waiting', 'nor does a shutdown after it');

select * from finish();
rollback;
