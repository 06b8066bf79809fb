-- The envelope: a task with its whole history, as one JSON object.

create or replace function rdq.envelope(task_id uuid, brief boolean default false) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  task constant rdq.task := rdq._task(task_id, 'viewer');
begin
  return to_jsonb(task) - 'payload' - 'first_handler' - 'first_payload_hash'
    || case when brief then '{}' else rdq._payload_fields(task.queue, task.payload) || jsonb_build_object(
      'attempts', (
        select coalesce(jsonb_agg(to_jsonb(h) order by h.attempt_no), '[]')
        from rdq.history(task.id) h
      )
    ) end
    || jsonb_build_object(
      'status', rdq._status(task.id),
      'dead', (
        select to_jsonb(d) - '{task_id,queue,handler,lane_id,seq}'::text[]
        from rdq._all_dead d
        where d.task_id = task.id
      )
    );
end
$$;

comment on function rdq.envelope(uuid, boolean) is
'Returns the whole task as one JSON object: what was submitted (with the payload in base64), its status, every
attempt, and its dead letter, if it has one, with `archived_at`. `payload` is left out unless you are an inspector of the queue. If
some of it is hidden from you, there is also `"redacted": true`. `brief` leaves out the payload and the attempts, which
can be large. Errors: RD003.';
