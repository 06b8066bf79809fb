-- Halts: the evidence by which actions/judge.sql stops a redrive of a broker's letters, and what such a halt holds
-- back. trip.sql defines the terms.
--
-- A consumer may rewrite a message so that nothing ties its new letter to the trip. The trip would then be presumed a
-- success, and only numbers show the truth: for each message sent, a "stranger" arrives, a letter that matches no trip.
-- So a redrive that has had no success yet is "in doubt" once half as many strangers have arrived as it has tasks out.
-- It halts, and none of its trips is presumed a success. An operator then either settles a task that the consumer did
-- handle, which ends the doubt, or resumes the run, which fails those trips.
--
-- Other messages go on failing for other causes meanwhile. So a letter is no stranger if it would have shown a trip, by
-- a marker or a locator, and shows none.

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
  -- Take the tasks of halted runs that are due within five seconds, so that none becomes due between this call and the
  -- intake's claim. Reads the index redriven_undecided.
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

-- Adds to source.strangers the letters that match no trip but could be a rewritten comeback: they failed at a
-- destination while a message that rdq had sent was there. A letter without a destination may have failed at any.
create or replace function rdq._count_strangers(source rdq.source, letters rdq._arrival[]) returns void
language plpgsql
-- Runs with the planner settings of take_in().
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
        -- Also count a letter that failed while any message was claimed but not yet confirmed by rdq.sent. A comeback
        -- can arrive before that call, when its trip has neither destination nor locator.
        a.failed_at + rdq._skew() >= (select min(l.claimed_at) from rdq.lease l where l.queue = source.queue and l.expires_at < rdq._sent_from())
      )
    )
    where s.queue = source.queue;
  end if;
end
$$;

-- If a redrive is in doubt, because too many strangers have arrived since it sent its messages, returns a sentence that
-- says so. Otherwise returns null.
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
  -- No doubt after a success. Nor if a run without slow start has sent fewer than ten tasks: so few strangers
  -- cannot be told from the everyday failures of a source.
  if run.verb <> 'redrive' or run.succeeded > 0 or (run.window_first is null and run.done < 10)
    or not exists (select from rdq.source s where s.strangers > 0)
  then
    return null;
  end if;
  -- Reads the index redriven_undecided.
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

-- For those of these redrives in doubt that have finished, and so cannot be resumed: fails their open trips in this
-- queue, and buries the tasks as AMBIGUOUS.
create or replace function rdq._bury_doubted(queue text, redrive_ids uuid[]) returns void
language plpgsql
-- Runs with the planner settings of _settle().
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
