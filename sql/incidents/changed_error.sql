-- Changed error: the probes of a cause may fail of a different error, as when a service is back from a 503 but now
-- rejects our key. Wherever a recovering cause is shown, that error is shown too.
--
-- The error is read from rdq.attempt each time, so a purge or an erasure leaves no copy of it.

-- Returns "type: message" of the attempt `latest`, if that is an extra attempt of recovery and has failed of another
-- cause than the incident's. Otherwise returns null. `latest` comes from _latest_try() or _latest_failure(). The
-- message is as the caller may see it, so the result must not be stored.
create or replace function rdq._changed_error(incident rdq.incident_record, latest rdq.attempt) returns text
language plpgsql stable
as $$
declare
  one_line_length constant integer := 200;
  line text;
begin
  -- Only an extra attempt can differ: any other attempt moves its task to the incident of its own cause. If type and
  -- message equal the incident's, there is no need to compute the fingerprint.
  if latest.extra is null or latest.queue <> incident.queue
    or (latest.error_type, latest.message) is not distinct from (incident.error_type, incident.message)
  then
    return null;
  end if;
  line := rdq._one_line(rdq._shown_message(latest.message, incident.queue));
  return case when rdq._cause_of(incident.handler, latest, null) <> incident.fingerprint then concat_ws(
    ': ', rdq._one_line(coalesce(latest.error_type, latest.outcome)),
    nullif(line, '') || case when length(line) = one_line_length then '...' else '' end
  ) end;
end
$$;

-- Returns the end of a recovery's summary: a warning about credentials, and the error of the last failed attempt
-- (`latest`) if that differs from the incident's own. Returns null if neither applies.
create or replace function rdq._latest_error_clause(incident rdq.incident_record, latest rdq.attempt) returns text
language plpgsql stable
as $$
begin
  return nullif(concat_ws('; ',
    case when incident.state in ('RESTING', 'PROBING') and rdq._blames_credentials(latest)
      then 'credentials or billing may need a person'
    end,
    'latest error: ' || rdq._changed_error(incident, latest)
  ), '');
end
$$;

-- Returns up to 50 incidents of a cause that recovery works on or has given up, each with the most recent failed
-- attempt of its tasks. Those whose tasks have failed again most recently are preferred. A null destination stands for
-- any.
create or replace function rdq._probed_incidents(queue text, fingerprints text[], destination uuid)
returns table (incident rdq.incident_record, latest rdq.attempt)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  most_incidents constant integer := 50;
  most_prints constant integer := 1000;
  name constant text collate "C" := queue;
  prints constant text[] collate "C" := fingerprints;
  place constant uuid := destination;
  share constant integer := greatest(most_incidents / nullif(cardinality(prints), 0), 1);
begin
  if not exists (select from rdq._recover_setting(name)) then
    return;
  end if;
  -- Reads incident_by_probe and incident_by_fingerprint, or incident_by_destination, all backwards.
  return query
  select r.incident, rdq._latest_try(r.incident)
  from (
    select distinct on (i.failed_again_at, i.incident_id) i::rdq.incident_record as incident
    from (
      select i.*
      from unnest(prints[:most_prints]) with ordinality f (print, rank)
      cross join lateral (
        (
          select i.* from rdq.incident_record i
          where i.fingerprint = f.print and i.queue = name
            and i.probes > 0 and i.failed_again_at is not null and (i.state is not null or i.given_up > 0)
          order by i.failed_again_at desc limit share
        )
        union all (
          select i.* from rdq.incident_record i
          where i.fingerprint = f.print and i.queue = name and f.rank <= most_incidents
          order by i.reported_at desc limit share
        )
      ) i
      where place is null
      union all
      select i.* from rdq._incidents_at(place) i where i.fingerprint = any (prints)
    ) i
    where i.state is not null or i.given_up > 0
    order by i.failed_again_at desc nulls last, i.incident_id
    limit most_incidents
  ) r;
end
$$;

-- Raises a notice for the reader of the view rdq.causes if the probes of a cause now fail of a different error. The
-- view cannot show that in a column, because programs compare the values of its columns. A notice may be logged, so it
-- has the error's type but not its message, which may quote a payload.
create or replace function rdq._notice_changed_error(queue text, cause text, fingerprints text[]) returns void
language plpgsql stable
as $$
declare
  probe constant rdq.attempt := (
    select r.latest from rdq._probed_incidents(queue, fingerprints, null) r
    where rdq._changed_error(r.incident, r.latest) is not null
    order by (r.latest).finished_at desc limit 1
  );
begin
  if probe.task_id is not null then
    raise notice 'the latest probe of cause % in queue % has failed of another error: %',
      cause, queue, rdq._one_line(coalesce(probe.error_type, probe.outcome))
      using hint = format('To read it: select * from rdq.history(%L);', probe.task_id);
  end if;
end
$$;

-- Corrects the evidence of a cause in a lane if its latest probe has failed of a different error, and returns that
-- error too. A redrive would then fail in the same way. So the successes that would make the cause look over are
-- removed from the evidence, except in the cases below.
create or replace function rdq._with_latest_probe(known rdq._evidence, lane text)
returns table (amended rdq._evidence, changed_error text)
language plpgsql stable rows 1
as $$
declare
  destination constant uuid := rdq._destination(known.queue, rdq._lane_id(known.queue, lane), known.handler);
  probe record;
begin
  amended := known;
  for probe in
    select r.* from rdq._probed_incidents(known.queue, known.fingerprints, destination) r
    order by (r.latest).finished_at desc nulls last
    limit 1
  loop
    changed_error := rdq._changed_error(probe.incident, probe.latest);
    exit when changed_error is null or (probe.incident).state in ('PROVEN', 'SENDING');
    -- The end has been announced already: _mark_if_over() has found that other tasks succeed, and only the remaining
    -- ones fail.
    exit when 'cause_over' = any ((probe.incident).announced);
    -- A task that had this cause has succeeded after the probe.
    exit when known.healed_at > (probe.latest).finished_at;
    -- Some other task has succeeded after the probe. That counts if the probe's error was an outage's, but not if it
    -- was a refusal or a bug. It also counts if recovery has ended or is stopped, since nothing else could then end the
    -- cause.
    exit when known.worked_at > (probe.latest).finished_at and (
      (probe.incident).state is null or rdq._recovery_is_stopped(probe.incident)
      or (probe.latest).error_class <> 'PERMANENT' and rdq._blames_destination(probe.latest, rdq._queue(known.queue))
    );
    amended.healed_at := null;
    amended.was_down := false;
    amended.failed_again_at := greatest(known.failed_again_at, (probe.latest).started_at);
  end loop;
  return next;
end
$$;
