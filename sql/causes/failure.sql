-- Failures: one list of what is wrong. It has the tasks that are dead or wait for a retry, and their causes.
--
--   fold      to show several look-alike fingerprints as one cause (fold.sql)
--   members   the fingerprints of a cause (members.sql). One that is not folded has a single member, which is its name
--   sample    up to about 1,000 retrying tasks of a queue, each with a weight (_retry_sample() in retrying.sql)
--
-- Causes are not stored, but computed for each queue at each call. Lists and filters agree on them because all fold the
-- same fingerprints, in _members(): those of the queue's dead letters, and those of its sample. If a later query finds
-- fingerprints that the sample has missed, it folds them among the tasks that it has found. They get the same cause,
-- because the name of a cause is a hash of what its members share, whichever members those are.
--
-- A cancelled task is no failure, and an archived one was put aside, so neither is here.

create or replace function rdq.causes(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  queue text,
  cause text,
  handler text,
  error_type text,
  message text,
  failing bigint,
  dead bigint,
  lanes bigint,
  exact boolean,
  fingerprints text[],
  top_lanes jsonb,
  held jsonb,
  code_versions text[],
  first_failed_at timestamptz,
  last_failed_at timestamptz,
  growing boolean,
  page text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query select c.* from rdq._causes(filter, max_rows, after) c;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.causes(jsonb, integer, text) is
'Returns a page of the view `rdq.causes`, with longer messages and more columns. It counts only the tasks that match
`filter`, which is that of `rdq.dlq_list`. For a failing task, `since` and `until` limit the time of its last failure;
`dead_reason`, `redrive_id` and `task_ids` leave only dead letters.

- `fingerprints`: all that the cause has, whatever the filter; the one with the most matching dead letters comes first
- `top_lanes`: the five lanes with the most tasks, each with `lane` and `count`
- `held`: how many failing tasks cannot start even when they are due, as in `rdq.retry_groups`
- `code_versions`: those under which tasks have died
- `first_failed_at`, `last_failed_at`: a dead letter counts with the time of its death
- `growing`: a task has died of it in the last five minutes

For the next page, give the value of `page` in the last row as `after`. A cause whose counts change in between may move to
another page.

Errors: RD001, RD002, RD003, RD007.';

create or replace function rdq.find_cause(queue text, name text) returns table (cause text, fingerprints text[])
language sql stable security definer rows 1
set search_path = pg_catalog, pg_temp
as $$
  select rdq._require('viewer', queue), rdq._queue(queue), rdq._check_fingerprints(array[rdq._pasted_fingerprint(name)]);

  select c.cause, m.members
  from (select rdq._cause_names(queue), rdq._pasted_fingerprint(name) offset 0) n (names, name)
  cross join lateral (select coalesce(n.names ->> n.name, n.name)) c (cause)
  cross join lateral rdq._cause_members(queue, c.cause, n.names) m (members)
  where m.members is not null;
$$;

comment on function rdq.find_cause(text, text) is
'Returns the cause in a queue that has this name or this fingerprint. It comes with all its fingerprints; there is no row
if none of its tasks is failing or dead. The name of a folded cause also finds its archived tasks, and those that have
become too few to be folded. It counts nothing.

Errors: RD001, RD002, RD007.';

create or replace view rdq.causes with (security_barrier) as
-- This view may call no function of rdq except _causes(): its reader would need the right to execute that function.
with listed as (
  -- room is the width left for the message if a row is to fit 120 columns in psql. The other columns and the separators
  -- take 66 characters, or more if their values are longer than their headings.
  select c.*, regexp_replace(c.message, '[[:cntrl:][:space:]]+', ' ', 'g') as line, greatest(
    54 - max(greatest(length(c.queue), 5)) over () - max(greatest(length(c.handler), 7)) over ()
      - max(greatest(length(c.error_type), 10)) over () + 7 - max(greatest(length(c.dead::text), 4)) over (), 20
  ) as room
  from rdq._causes('{}', null, null) with ordinality c
),
-- Mask words of four or more characters that have a digit, so that messages that differ only in ids or amounts count as
-- one error. An HTTP status has three digits, and stays.
masked as (
  select c.*, regexp_replace(c.line, E'\\m(?=\\w*\\d)\\w{4,}', '#', 'g') as error from listed c
),
-- Among the messages that would look the same when cut, find each one's two neighbours in sort order. Those share the
-- longest prefix with it, and so show where it begins to differ.
compared as (
  select c.*, array[
    first_value(c.error) over (alike groups between 1 preceding and 1 preceding),
    first_value(c.error) over (alike groups between 1 following and 1 following)
  ] as neighbours
  from masked c
  window alike as (partition by c.error_type, left(c.line, c.room - 3) order by c.error collate "C")
),
cut as (
  select c.*, case
    when length(c.line) <= c.room then c.line
    else left(c.line, c.room - 3) || '...'
      || case when length(e.rest) > c.room then left(e.rest, c.room - 3) || '...' else coalesce(e.rest, '') end
  end as excerpt
  from compared c
  cross join lateral (
    select max((
      select p.place::integer - 1
      from unnest(string_to_array(c.error, null), string_to_array(n.error, null)) with ordinality p (own, other, place)
      where p.own is distinct from p.other
      limit 1
    ))
    from unnest(c.neighbours) n (error)
    where n.error is not null and length(c.line) > c.room
  ) s (shared)
  -- The rest of the message, from the word in which it first differs from those neighbours.
  cross join lateral (
    select substr(c.error, length(regexp_replace(left(c.error, s.shared), E'\\w{1,10}$', '')) + 1)
  ) e (rest)
)
select
  c.queue, c.cause, c.handler, c.error_type,
  -- Show the whole message if its excerpt would still be the same as that of another error.
  case
    when min(c.error) over same <> max(c.error) over same or min(c.line) over twins <> max(c.line) over twins
      then c.line
    else c.excerpt
  end as message,
  c.failing, c.dead, c.lanes, c.exact
from cut c
window same as (partition by c.error_type, c.excerpt),
  twins as (partition by c.error_type, c.excerpt, c.queue, c.handler)
order by c.ordinality;

comment on view rdq.causes is
'What is wrong: a row for each cause of each queue that you may see, the largest first. `failing` counts the tasks that wait for
a retry, `dead` the dead letters, and `lanes` the lanes that have either. Cancelled and archived tasks do not count.

- `cause`: a fingerprint, or the name of five or more that look alike. Give it to a filter as `cause`, with the `queue`. Of a
  queue''s dead letters, at most 10,000 fingerprints are folded.
- `message`: that of one task, or the pattern of the look-alikes. It is cut so that the rows fit 120 columns, but to no less than
  20 characters. `rdq.causes()` and `rdq.failures` have it uncut. Where that would make two errors look the same,
  the words in which they differ follow, with `#` for ids.
- `exact`: false if `failing` and `lanes` are estimated from the sample of `rdq.retry_groups`. `dead` is always exact.

A notice names each cause whose latest probe has failed of another error; `rdq.cause_advice` returns that error.

It counts in all your queues, whatever the conditions of the query. `rdq.causes(filter)` reads only what matches.';

-- Returns the fingerprint of a retrying task, if the caller may see it.
create or replace function rdq._retry_fingerprint(task_id uuid) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (
    select rdq._cause_of(t.handler, a, null)
    from rdq.due d
    join rdq.task t on t.id = d.task_id
    cross join lateral rdq._causing_attempt(d.task_id, d.life) a
    where d.task_id = _retry_fingerprint.task_id and rdq._permitted(d.queue, rdq._queue_patterns('viewer'))
  );
end
$$;

create or replace view rdq.failures with (security_barrier) as
select f.task_id, q.queue, f.cause, f.fingerprint, f.status, f.handler, f.lane, f.error_type,
  rdq._shown_message(f.message, q.queue, (select rdq._whole_in())) collate "default" as message, f.failed_at,
  f.error_class, f.code_version, f.dead_reason, f.next_attempt_at, f.redrive_id
from rdq.queue q
-- The subqueries that call _cause_names() depend only on the queue, so each runs at most once for a queue, and only if
-- a cause is needed. "between" makes the planner expect few rows and use an index. With "=", it would read the whole
-- table for each small queue if another queue is large.
cross join lateral (
  select
    d.task_id, coalesce((select rdq._cause_names(q.queue)) ->> d.fingerprint, d.fingerprint) collate "C" as cause, d.fingerprint,
    'DEAD' as status, d.handler, (select t.lane from rdq.task t where t.id = d.task_id) as lane, d.error_type, d.message,
    d.dead_at as failed_at, d.error_class, d.code_version, d.reason as dead_reason, null::timestamptz as next_attempt_at, d.redrive_id
  from rdq.dead d
  where d.queue between q.queue and q.queue and d.reason <> 'CANCELLED'
  union all
  select
    d.task_id,
    coalesce((select rdq._cause_names(q.queue)) ->> p.fingerprint, (select rdq._cause_names(q.queue, true)) ->> p.fingerprint, p.fingerprint),
    p.fingerprint, 'PENDING', t.handler, t.lane, coalesce(a.error_type, nullif(a.outcome, 'FAILED')), left(a.message, 200),
    a.finished_at, a.error_class, a.code_version, null, d.due_at,
    (select o.redrive_id from rdq.redriven o where o.task_id = d.task_id and o.life = d.life and o.redrive_id is distinct from o.recovery_id limit 1)
  from (
    select d.* from rdq.due d where d.lane_id is null union all select d.* from rdq.due d where d.lane_id is not null
  ) d
  left join rdq.task t on t.id = d.task_id
  -- The same search as in _causing_attempt(), repeated here because the view's readers would need the right to call
  -- that function, which checks no access.
  cross join lateral (
    select a.* from rdq.attempt a
    where a.task_id = d.task_id and (
      a.outcome <> 'RELEASED' or a.error_type = 'SNOOZED'
      or a.attempt_no = (select u.attempt_no from rdq._unroutable u where u.task_id = d.task_id)
    )
    order by a.attempt_no desc limit 1
  ) a
  cross join lateral (select rdq._retry_fingerprint(a.task_id) collate "C" as fingerprint offset 0) p
  where d.queue between q.queue and q.queue and d.has_history and a.life = d.life and a.outcome <> 'SUCCEEDED'
    and (a.outcome = 'RELEASED' and a.error_type = 'SNOOZED') is not true
) f
where (select rdq._queue_patterns('viewer')) is null
  or q.queue like any ((select rdq._queue_patterns('viewer'))::text[]);

comment on view rdq.failures is
'A row for each task that is dead or waits for a retry: `status` is `DEAD` or `PENDING`. It shows the queues that you may
see. Cancelled and archived tasks are left out, and so is a task while it runs. `cause` is that of `rdq.causes`. The
error is that of the last attempt, with the first 200 characters of its message. `failed_at` is when that attempt ended,
or when the task died. `redrive_id` is the bulk redrive after which it has failed again.

Conditions on `task_id`, `queue` and `status` use indexes. `cause` and `fingerprint` are computed only if the query has them: that
costs a look at the causes of the queue, and 0.2 ms for each retrying task. So add `status = ''DEAD''` if you want no others. If the queue has a
folded cause, the first fingerprint that its sample has missed makes the query read all its retrying tasks once.
A redacted `message` costs 0.1 ms for each row that matches, also for those that `order by` and `limit` then drop.';
