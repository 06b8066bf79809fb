-- Halts: the evidence by which actions/judge.sql stops a redrive of a broker's letters, and what such a halt holds back.
--
-- A consumer may rewrite a message so that nothing ties its letter to the trip. Then only numbers show it: a stranger, which
-- is a letter that matches no trip, arrives for each message that was sent. So until a redrive has its first success, half as
-- many strangers as it has tasks out put it in doubt. It halts, and none of its successes is presumed. An operator either
-- settles a task that the consumer did handle, which ends the doubt, or resumes, which fails those trips.
--
-- Other causes go on while one is fixed. So a letter is no stranger if it would have shown a trip, by a marker or a locator, and shows none.

create or replace function rdq.hold_back(queue text) returns bigint
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  tickets rdq._ticket[];
begin
  perform rdq._require('worker', queue), rdq._queue(queue);
  -- Reads redriven_undecided. It looks ahead, so that no task becomes due between this call and the claim.
  with held as (
    delete from rdq.due d
    where d.ctid = any (array(
      select d.ticket
      from rdq.run r
      cross join lateral (select o.task_id from rdq.redriven o where o.redrive_id = r.run_id and o.outcome is null offset 0) o
      cross join lateral (
        select d.ctid as ticket
        from rdq.due d
        where d.task_id = o.task_id and (d.queue = hold_back.queue collate "C" and d.due_at < moment + interval '5 seconds') is true
          and not rdq._is_extra(d.task_id, d.life)
        for update skip locked
      ) d
      where r.settled_at is null and r.state = 'HALTED' and coalesce(r.to_queue, r.filter ->> 'queue', hold_back.queue) = hold_back.queue collate "C"
    ))
    returning d.*
  )
  select array(
    select rdq._new_ticket(h.task_id, h.queue, moment + interval '1 minute' + (h.due_at - min(h.due_at) over ()), h.life, h.give_up_at, h.lane_id, h.seq)
    from held h
  ) into tickets;
  perform rdq._schedule(tickets, ahead => '0') where tickets <> '{}';
  return cardinality(tickets);
end
$$;

comment on function rdq.hold_back(text) is
'Puts off by a minute the due tasks of a queue whose bulk redrive is halted. Returns how many. An intake calls it before
each claim, so that a consumer that is not fixed gets no more of them. It spends no attempt.

Errors: RD001, RD007.';

-- Counts the letters that match no trip, but may belong to one, and failed at a destination while a message was back there.
-- One without a destination may have failed at any.
create or replace function rdq._count_strangers(source rdq.source, letters rdq._arrival[]) returns void
language plpgsql
-- Runs with the settings of take_in().
as $$
begin
  if (select true from rdq.lease l where l.queue = source.queue limit 1) then
    update rdq.source s
    set strangers = s.strangers + (
      select count(*)
      from unnest(letters) a
      where a.outcome is null and (a.marker is not null or a.letter -> 'keeps_marker' is distinct from 'true') and coalesce(
        (
          select true
          from rdq.trip p
          where p.queue = source.queue and p.destination = a.letter ->> 'destination' and p.sent_at <= a.failed_at + rdq._skew()
            and not (a.marker is null and a.letter ? 'locator')
          limit 1
        ),
        case when a.letter ->> 'destination' is null then (
          select true from rdq.lease l
          where l.queue = source.queue and l.expires_at between rdq._sent_from() and a.failed_at + rdq._skew() + rdq._sent_span()
          limit 1
        ) end,
        -- A comeback can overtake the confirm of its send, before which a trip has neither destination nor locator.
        a.failed_at + rdq._skew() >= (select min(l.claimed_at) from rdq.lease l where l.queue = source.queue and l.expires_at < rdq._sent_from())
      )
    )
    where s.queue = source.queue;
  end if;
end
$$;

-- Says why the silence about the messages of a redrive proves nothing, or returns null.
create or replace function rdq._doubt_of(run rdq.run) returns text
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  undecided constant bigint := run.done - run.died - run.cancelled;
begin
  -- A few tasks that were sent without a window cannot be told from the everyday failures of a source.
  if run.verb <> 'redrive' or run.succeeded > 0 or (run.window_first is null and run.done < 10)
    or not exists (select from rdq.source s where s.strangers > 0)
  then
    return null;
  end if;
  -- Reads redriven_undecided.
  return (
    select format('the source got %s while %s out: the consumer may dead-letter them in a form that rdq does not recognise. '
      'If it did handle them, settle one (rdq.settle_task) before you resume',
      rdq._with_noun(max(p.strangers), 'unmatched letter', 'unmatched letters'), rdq._with_noun(undecided, 'message was', 'messages were'))
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit 1000) o
    cross join lateral (
      select (select s.strangers from rdq.source s where s.queue = p.queue) - p.strangers as strangers
      from rdq.trip p
      where p.task_id = o.task_id and p.attempt_no = (select l.attempt_no from rdq.lease l where l.task_id = o.task_id)
      limit 1
    ) p
    having 2 * max(p.strangers) >= case when undecided > 1000 then undecided else count(*) end
  );
end
$$;

-- Fails the open trips of a redrive that is resumed while in doubt, so that they are sent again.
create or replace function rdq._fail_doubted(run rdq.run) returns void
language plpgsql
as $$
declare
  doubt constant text := rdq._doubt_of(run);
begin
  perform rdq._fail_sent(
    rdq._take_sent(array(select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null)), 'Unaccounted', doubt
  )
  where doubt is not null;
end
$$;

-- Ends the open trips of those redrives in doubt that nobody can resume.
create or replace function rdq._bury_doubted(queue text, redrive_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of _settle().
as $$
begin
  perform rdq._fail_sent(rdq._take_sent(array(
    select o.task_id
    from rdq.run r
    join rdq.redriven o on o.redrive_id = r.run_id and o.outcome is null
    where r.run_id = any (redrive_ids) and r.state in ('DONE', 'CANCELLED')
      and (select l.queue from rdq.lease l where l.task_id = o.task_id) = _bury_doubted.queue collate "C"
  )), 'Unaccounted', 'the source filled with unmatched letters while the message was out', 'AMBIGUOUS');
end
$$;
