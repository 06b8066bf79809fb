-- Drain: the pause of a queue whose tasks are being moved to another node (cluster/move.sql).
--
-- A queue has one pause_reason. A drain and an operator may both pause it, and neither may end the pause of the other.

-- Returns the pause_reason by which a drain knows its own pauses.
create or replace function rdq._drain_reason(node text) returns text
language sql immutable
return 'tasks are being moved; do not resume, but finish with: rdq-runner cluster drain ' || node;

-- Returns the _drain_reason() in a pause_reason; null if no drain has paused the queue.
create or replace function rdq._drain_of(pause_reason text) returns text
language sql immutable
return case when starts_with(pause_reason, rdq._drain_reason('')) then split_part(pause_reason, '  # also paused: ', 1) end;

-- Returns why an operator has paused a queue, which may be empty; null if none has.
create or replace function rdq._own_pause(queue rdq.queue) returns text
language sql immutable
return case
  when rdq._drain_of(queue.pause_reason) is not null then substring(queue.pause_reason from '  # also paused: (.*)')
  when queue.paused_at is not null then coalesce(queue.pause_reason, '')
end;

-- Returns a queue after a pause or resume, in which the pauses of a drain and of an operator do not replace each other.
-- Refuses (RD004) to resume during a drain, except with the reason that the drain gives at its end.
create or replace function rdq._keep_drain(before rdq.queue, after rdq.queue, reason text) returns rdq.queue
language plpgsql stable
as $$
declare
  drain constant text := coalesce(rdq._drain_of(before.pause_reason), rdq._drain_of(after.pause_reason));
  own constant text := coalesce(rdq._own_pause(after), rdq._own_pause(before));
begin
  if drain is null then
    return after;
  elsif after.paused_at is not null then
    after.pause_reason := drain || coalesce('  # also paused: ' || own, '');
  elsif reason collate "C" is distinct from 'the drain has finished' then
    raise sqlstate 'RD004' using
      message = format('queue "%s" is paused for a drain, and a task could run on two nodes if it were resumed', before.queue),
      hint = format('Wait for the drain, or finish it with: %s  # with the same options. Only if that node is gone for good, '
        'resume with the reason "the drain has finished".', substring(drain from 'rdq-runner.*'));
  elsif own is not null then
    after.paused_at := before.paused_at;
    after.pause_reason := nullif(own, '');
  end if;
  return after;
end
$$;
