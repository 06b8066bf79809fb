-- Edited: tells a worker whether a payload that it cannot read comes from a producer, or from a person.

create or replace function rdq.is_edited(task_id uuid, claim_token uuid) returns boolean
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('worker');
begin
  perform rdq._check_claims(array[task_id], array[claim_token]);
  return (
    select (t.first_payload_hash <> sha256(t.payload)) is true
    from rdq.lease l
    join rdq.task t on t.id = l.task_id
    where l.task_id = is_edited.task_id and l.claim_token = is_edited.claim_token and rdq._permitted(l.queue, patterns)
  );
end
$$;

comment on function rdq.is_edited(uuid, uuid) is
'Tells whether a redrive has changed the payload of a claimed task. An edit that was reverted does not count. Returns null if
the claim is stale.

Ask this when a payload has an argument that your handler does not know. If nobody has edited it, a newer producer has written it,
so release the task for a newer worker. Otherwise the edit may be misspelt, so fail the task as `PERMANENT`.

Errors: RD002.';
