-- Apart: a claim puts back a task that must not start beside one that runs. There are two such rules:
--
--   one task of a dedupe key at a time, if the queue's dedupe_while is "waiting"   here
--   few suspects on one worker                                                     suspect.sql
--
-- The task gets a new ticket and is due again half a second later; one of many suspects waits longer. That is no attempt,
-- and needs nobody to wake it. These functions run with the settings of claim().

create or replace function rdq._put_back(tickets rdq.due[], runner text, keyed_queues text[]) returns uuid[]
language plpgsql
as $$
declare
  keyed constant uuid[] := case when keyed_queues <> '{}' then rdq._beside_their_key(tickets, keyed_queues) else '{}' end;
  task_ids constant uuid[] := keyed || rdq._beside_suspects(array(select t from unnest(tickets) t where t.task_id <> all (keyed)), runner);
begin
  if task_ids <> '{}' then
    -- The times differ, so that two claims which have each taken a task of one key do not meet again.
    perform rdq._schedule(
      array_agg(rdq._new_ticket(
        t.task_id, t.queue, clock_timestamp() + rdq._jittered(least(coalesce(v.most, 1), 60) * interval '500 ms', 0.5), t.life, t.give_up_at, t.lane_id, t.seq
      )),
      ahead => '0'
    )
    from unnest(tickets) t
    -- So claims see about sixteen suspects of a crash in a second, however many there are.
    left join lateral rdq._vanished_before(t.task_id, t.life, (select max(a.attempt_no) + 1 from rdq.attempt a where a.task_id = t.task_id)) v on true
    where t.task_id = any (task_ids);
  end if;
  return task_ids;
end
$$;

comment on function rdq._put_back(rdq.due[], text, text[]) is
'Writes new tickets for those tasks of a claim that must not start now on this worker, and returns their ids. Each of
them has vanished at its last attempt or has a dedupe key in one of keyed_queues: the claim relies on that.';

create or replace function rdq._beside_their_key(tickets rdq.due[], queues text[]) returns uuid[]
language plpgsql
as $$
declare
  ours constant uuid[] := array(select t.task_id from unnest(tickets) t);
  keyed record;
  blocked uuid[] := '{}';
  written bigint;
begin
  for keyed in
    with keyed as materialized (
      select
        d.task_id, d.queue, t.dedupe_key, sha256(convert_to(t.dedupe_key, 'UTF8')) as key_hash,
        case q.lane_order when 'strict' then d.lane_id end as strict_lane, row_number() over (partition by d.queue, t.dedupe_key order by d.due_at) > 1 as is_second
      from unnest(tickets) d
      cross join lateral (select q.lane_order from rdq.queue q where q.queue = d.queue limit 1) q
      cross join lateral (select t.dedupe_key from rdq.task t where t.id = d.task_id and t.dedupe_key is not null limit 1) t
      where d.queue = any (queues collate "C")
    ),
    -- The handler of a task that was cancelled or has timed out may still run.
    stopping as materialized (
      select s.queue, (select t.dedupe_key from rdq.task t where t.id = s.task_id)
      from rdq.stopping s
      where s.queue = any (array(select distinct k.queue from keyed k)) and s.expires_at > clock_timestamp()
    ),
    judged as materialized (
      select
        k.task_id, k.is_second or ((k.queue, k.dedupe_key) in (select s.* from stopping s)) is true as is_blocked,
        array(
          select h.task_id
          from (select * from rdq._holders(k.queue, k.key_hash) union all select * from rdq._lenders(k.queue, k.key_hash)) h
          where case when h.task_id <> k.task_id then h.task_id <> all (ours) and (
            -- A strict lane keeps its own tasks apart, and a redrive may have put thousands with one key there.
            (select (d.lane_id = k.strict_lane) is not true from rdq.due d where d.task_id = h.task_id)
            or (select true from rdq.lease l where l.task_id = h.task_id)
          ) end
        ) as others
      from keyed k
    )
    select j.* from judged j where j.is_blocked or j.others <> '{}'
  loop
    if not keyed.is_blocked then
      -- All others must wait, and go on waiting until our lease can be seen. Writing their tickets makes a claim with an
      -- older snapshot fail. A joiner's lock is not in the way.
      update rdq.due d
      set life = d.life
      where d.ctid = any (array(select o.ctid from rdq.due o where o.task_id = any (keyed.others) for no key update skip locked));
      get diagnostics written = row_count;
      continue when written = cardinality(keyed.others);
    end if;
    blocked := blocked || keyed.task_id;
  end loop;
  return blocked;
end
$$;

comment on function rdq._beside_their_key(rdq.due[], text[]) is
'Returns those tasks of a claim that could run beside another task with their dedupe key, in these queues.';
