-- Adopt incidents: up to revision 12, outages and their recoveries had other tables. This moves their rows into
-- rdq.incident_record, and leaves notes in rdq.outcome from which the next tick learns of their tasks.
-- former_tables.sql then drops these tables.

do $$
declare
  name text collate "C";
  task_ids uuid[];
  kinds text[];
  senders uuid[];
begin
  if to_regclass('rdq.redrive_run') is null then
    return;
  end if;
  for name in
    select t.queue from rdq.told_cause t union select i.queue from rdq.incident i union select r.queue from rdq.recovery r
    union select m.queue from rdq.recoverable m union select i.queue from rdq.recovery_inbox i
    union select s.queue from rdq.event_target s where exists (select from rdq.outbox o where o.queue = s.queue and o.setting = 'candidate')
  loop
    -- 0.3.0 kept only what it had announced, in rdq.incident. Copy that to rdq.told_cause, which is converted below.
    insert into rdq.told_cause (queue, fingerprint, lane_id, lane, cause, handler, task_id, failed_at)
    select name, i.fingerprint, rdq._lane_id(name, coalesce(t.lane, '')), t.lane, i.fingerprint, t.handler, t.id, i.seen_at
    from rdq.incident i join rdq.task t on t.id = i.task_id where i.queue = name
    on conflict do nothing;
    insert into rdq.key_end (queue, at, key_hash, created_at)
    -- Record the newest of several ended tasks of a key and handler, so that recovery does not resend older ones.
    select
      name, (array_agg(s.at order by t.created_at desc))[1], rdq._end_hash(rdq._key_hash(t.dedupe_key), t.handler),
      max(t.created_at)
    from rdq.task t
    cross join lateral rdq._last_start(t.id, t.created_at) s (at)
    where t.queue = name and t.dedupe_key is not null and not exists (select from rdq.dedupe k where k.task_id = t.id)
      and not exists (select from rdq.dead d where d.task_id = t.id and not rdq._may_supersede(d.reason))
      and exists (select from rdq.recoverable m where m.queue = name and (select k.dedupe_key > '' from rdq.task k where k.id = m.task_id))
    group by t.dedupe_key, t.handler
    having count(*) > 1;
    with
      member as (delete from rdq.recoverable m where m.queue = name returning m.*),
      inbox as (delete from rdq.recovery_inbox i where i.queue = name returning i.*),
      candidate as (delete from rdq.outbox o where o.queue = name and o.setting = 'candidate' returning o.event)
    select array_agg(n.task_id), array_agg(n.kind), array_agg(n.sender) filter (where n.sender is not null) into task_ids, kinds, senders
    from (
      select m.task_id, coalesce((select 'ADOPTED' from rdq.recovery r where r.recovery_id = m.recovery_id), 'MOVED'), null from member m
      union all select i.task_id, case when i.has_died then 'MOVED' else 'ADOPTED' end, i.recovery_id from inbox i
      union all select (c.event ->> 'task_id')::uuid, c.event ->> 'dead_reason', null from candidate c
      union all select o.task_id, 'ADOPTED', o.recovery_id
      from rdq.recovery r join rdq.redriven o on o.recovery_id = r.recovery_id and o.outcome is null where r.queue = name
    ) n (task_id, kind, sender);
    perform rdq._note_again(name, n.kind, array_agg(n.task_id)) from unnest(task_ids, kinds) n (task_id, kind) group by n.kind;
    with
      kind as (delete from rdq.incident i where i.queue = name returning i.*),
      told as (
        delete from rdq.told_cause t where t.queue = name
        returning t.*, rdq._destination(name, case when t.lane is not null then t.lane_id end, t.handler) as destination
      ),
      recovery as (delete from rdq.recovery r where r.queue = name returning r.*),
      stream as (
        insert into rdq.probe_stream (stream_id, queue, paused_until, probe_at, failures)
        select r.recovery_id, name, now(), now(), r.rests from recovery r where r.state <> 'RESTING'
        on conflict do nothing
      )
    insert into rdq.incident_record (
      incident_id, queue, fingerprint, destination, lane, handler, error_type, message, cause, task_id, began_at, failed_at, reported_at,
      expires_at, healed_at, announced, announced_at, review_at, resolved_at, relapses, state, stream_id, run_id, probe_at, down_at,
      probes, delivered, given_up, lost, unparked
    )
    select
      rdq._incident_id(destination, fingerprint), name, fingerprint, destination, coalesce(r.lane, t.lane), handler,
      coalesce(r.error_type, t.error_type), t.message, coalesce(t.cause, fingerprint), t.task_id, least(r.began_at, t.began_at),
      greatest(r.failed_at, t.failed_at), greatest(r.failed_at, t.failed_at), now() + interval '24 hours', t.works_at, array(
        select k.kind from kind k where k.fingerprint = t.fingerprint and k.lane = coalesce(t.lane, '')
        union all select 'recovery_gave_up' where r.has_told_giving_up
      ),
      case when t.ended_at is null then t.told_at end, case when t.ended_at is null then t.told_at end, t.ended_at, coalesce(t.relapses, 0),
      nullif(r.state, 'RESTING'), case when r.state <> 'RESTING' then r.recovery_id end, r.run_id, now(), r.refused_at,
      coalesce(r.probes, 0),
      greatest(r.sent - coalesce(cardinality(array_positions(senders, r.recovery_id)), 0), 0),
      coalesce(r.given_up, 0), coalesce(r.lost, 0), coalesce(r.unparked, 0)
    from told t
    full join recovery r using (destination, fingerprint, handler)
    on conflict do nothing;
    perform rdq._set_named(array(
      select i.incident_id from rdq.incident_record i where i.queue = name and i.announced_at is not null
    ));
  end loop;
  -- These revisions wrote no notes into rdq.outcome. Write some for each queue's latest tasks, so that the first tick
  -- learns what has been failing.
  perform rdq._note_again(q.queue, 'SEEN', (rdq._latest_tasks(q.queue, '-infinity', 200)).task_ids)
  from rdq.queue q
  where nullif(current_setting('rdq.revision_before'), '')::integer <= 12;
end
$$;
