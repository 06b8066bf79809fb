-- Redelivery: what a worker must know when it sends a task to a receiver that may have seen it before.
--
-- The rules are those of the IETF draft "The Idempotency-Key HTTP Header Field". A key is never used with another payload,
-- and a 409 means that an earlier request with the key is still running.
--
-- The key of a task is its id, unless rdq.edited has another. The key is stored by the edit, and not derived from the
-- payload, so that nothing but an edit can change it between two attempts.

create or replace function rdq.redelivery(task_id uuid, claim_token uuid)
returns table (idempotency_key uuid, in_doubt boolean)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := case when not rdq._is_owner() then rdq._queue_patterns('worker') end;
begin
  -- Reads at most 20 rows of attempt_pkey. A 409 that was retried without having asked for it carries on an earlier doubt.
  return query
  select coalesce((select e.idempotency_key from rdq.edited e where e.task_id = l.task_id), l.task_id), (
    select true
    from rdq.attempt a
    where a.task_id = l.task_id and a.attempt_no >= l.attempt_no - 20
      and (rdq._leaves_doubt(a.outcome, a.error_class, a.error_type, a.detail)
        -- A gateway such as Envoy also answers 503 if it loses the receiver after it has passed the request on.
        or a.error_type = 'http.503' or a.detail -> 'status' = '503'
        or (a.error_class, a.error_type) = ('TRANSIENT', 'http.409') and (rdq._answer_waits(a.detail, now())).asked is null)
    limit 1
  ) is not null
  from rdq.lease l
  where l.task_id = redelivery.task_id and l.claim_token = redelivery.claim_token and rdq._permitted(l.queue, patterns);
end
$$;

comment on function rdq.redelivery(uuid, uuid) is
'Returns what a service that takes idempotency keys needs for a claimed task; no row if you do not hold the claim. You
can skip the call if `attempt_no` is 1 and `redrive_count` is 0.

- `idempotency_key`: the id of the task, until a redrive edits its payload. Each new payload gets a new key, and the
  payload that was submitted gets the id back.
- `in_doubt`: a recent attempt had an unknown outcome or got a 503, so the service may still be working on it';

-- Gives a task the key for the payload that is about to replace its own. The caller has taken its ticket.
create or replace function rdq._renew_idempotency_key(task rdq.task, payload bytea) returns void
language plpgsql
as $$
begin
  if payload <> task.payload then
    delete from rdq.edited e where e.task_id = task.id;
    insert into rdq.edited (task_id, idempotency_key)
    select task.id, gen_random_uuid() where sha256(payload) is distinct from task.first_payload_hash;
  end if;
end
$$;
