-- Notes on causes: whether somebody is dealing with a cause, where its ticket in an issue tracker is, and which version
-- has fixed it.
--
-- A note belongs to a cause in one queue, because the queues of different tenants may share a fingerprint. A death
-- never reads or writes a note: whether a resolved cause has come back is found out from rdq.death_count when somebody
-- looks. Code versions have no order. So resolving a cause stores, as old_versions, the versions under which it has
-- occurred so far; later deaths under those do not reopen it.

create or replace function rdq.note_cause(
  queue text,
  fingerprint text,
  state text default null,
  ticket_url text default null,
  note text default null,
  resolved_in text default null
) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  before rdq.cause_note;
  after rdq.cause_note;
begin
  perform rdq._require('operator', queue);
  fingerprint := rdq._pasted_fingerprint(fingerprint);
  resolved_in := nullif(resolved_in collate "C", '');
  state := coalesce(state, case when resolved_in is not null then 'RESOLVED' end);
  perform rdq._check_fingerprints(array[fingerprint]), rdq._check_note(state collate "C", ticket_url, note, resolved_in);
  -- Lock the queue against a drop. Otherwise the note could outlive it, and show up in a later queue of the same name.
  perform from rdq.queue q where q.queue = note_cause.queue collate "C" for key share;
  perform rdq._queue(queue);
  -- Locks the note, and writes an empty one if there is none.
  insert into rdq.cause_note as n (queue, fingerprint)
  values (note_cause.queue, note_cause.fingerprint)
  on conflict on constraint cause_note_pkey do update set state = n.state
  returning n.* into before;
  if before.noted_at is null and cardinality(rdq._versions_of_cause(before.queue, before.fingerprint)) = 0 then
    raise sqlstate 'RD003' using
      message = format('no task of queue "%s" has died with the fingerprint %s', queue, fingerprint),
      hint = format(
        'A cause whose message has <*> takes notes on its fingerprints: '
        'select fingerprints from rdq.find_cause(%L, %L);', queue, fingerprint
      );
  end if;
  after := before;
  after.ticket_url := nullif(coalesce(ticket_url collate "C", before.ticket_url), '');
  after.note := nullif(coalesce(note collate "C", before.note), '');
  if state is not null then
    after.state := state;
    after.resolved_in := resolved_in;
    after.resolved_at := case when after.state = 'RESOLVED' then clock_timestamp() end;
    after.old_versions := case when resolved_in is not null then
      array_remove(rdq._versions_of_cause(after.queue, after.fingerprint), after.resolved_in)
    end;
  end if;
  if after is distinct from before then
    update rdq.cause_note n
    set state = after.state, ticket_url = after.ticket_url, note = after.note, resolved_in = after.resolved_in,
      resolved_at = after.resolved_at, old_versions = after.old_versions, noted_by = rdq._actor(), noted_at = clock_timestamp()
    where n.queue = after.queue and n.fingerprint = after.fingerprint;
    perform rdq._audit('note_cause', queue => queue, filter => jsonb_build_object('fingerprint', fingerprint),
      before => rdq._noted(before), after => rdq._noted(after));
  else
    perform rdq._say_unchanged('the note says this already');
  end if;
  delete from rdq.cause_note n
  where n.queue = after.queue and n.fingerprint = after.fingerprint
    and n.state = 'OPEN' and n.ticket_url is null and n.note is null;
exception when lock_not_available then
  perform rdq._refuse_busy(format('the note on cause %s', fingerprint));
end
$$;

comment on function rdq.note_cause(text, text, text, text, text, text) is
'Writes or changes the note on a cause in one queue. The audit records that. No task changes. An argument that is null
keeps its value, and an empty text removes it. A note that is `OPEN` and has neither link nor text is deleted.

- `state`: `OPEN`, `ACKNOWLEDGED` or `RESOLVED`. Giving it replaces `resolved_in` too.
- `ticket_url`: an http or https link of at most 2,000 characters
- `note`: a text of at most 4,000 characters
- `resolved_in`: the code version with the fix, which implies `RESOLVED`. Later deaths under the other versions that had
  this cause so far do not reopen it. Without a version, every later death does.

Errors: RD001, RD002, RD003, RD007, RD010.';

create or replace function rdq.cause_notes(
  queue text default null,
  fingerprints text[] default null,
  max_rows integer default 1000
) returns table (
  queue text,
  fingerprint text,
  state text,
  ticket_url text,
  note text,
  resolved_in text,
  resolved_at timestamptz,
  reopened_in text,
  noted_by text,
  noted_at timestamptz
)
language sql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    rdq._visible(jsonb_strip_nulls(jsonb_build_object('queue', queue))),
    rdq._check_fingerprints(rdq._pasted_fingerprints(fingerprints)), rdq._check_count('max_rows', max_rows);

  with listed as (
    select
      n.queue, n.fingerprint, case when back.id is null then n.state else 'REOPENED' end, n.ticket_url, n.note,
      n.resolved_in, n.resolved_at, back.code_version, n.noted_by, n.noted_at
    from (
      select n.*
      from rdq.cause_note n
      where rdq._permitted(n.queue, (select rdq._queue_patterns('viewer')))
        and (cause_notes.queue is null or n.queue = cause_notes.queue collate "C")
        and (fingerprints is null or n.fingerprint = any (rdq._pasted_fingerprints(fingerprints) collate "C"))
      order by n.noted_at desc
      limit max_rows
    ) n
    left join lateral (
      select c.id, c.code_version
      from rdq._counts_of_cause(n.queue, n.fingerprint, n.resolved_at) c
      where array_position(n.old_versions, c.code_version) is null and c.reason <> 'CANCELLED'
      limit 1
    ) back on true
    order by n.noted_at desc
  )
  select l.* from listed l where (select rdq._say_if_cut(count(*), max_rows, 1000) is not null from listed)
$$;

comment on function rdq.cause_notes(text, text[], integer) is
'Returns the notes on causes, with the one that was changed last first. `state` is what `rdq.note_cause` was given, or
`REOPENED` if a resolved cause has come back within the last 90 days, even if those dead letters are gone. `reopened_in`
is then a code version under which it did.

Errors: RD001, RD002, RD007.';

-- Refuses (RD002) what cannot be noted on a cause.
create or replace function rdq._check_note(state text, ticket_url text, note text, resolved_in text) returns void
language plpgsql immutable
as $$
begin
  perform rdq._check_choice('state', coalesce(state, 'OPEN'), '{OPEN,ACKNOWLEDGED,RESOLVED}');
  if resolved_in is not null and state <> 'RESOLVED' then
    raise sqlstate 'RD002' using
      column = 'resolved_in',
      message = format('resolved_in is given, but state is %s', state),
      hint = 'Only a resolved cause has a version with the fix. Leave out one of the two.';
  elsif length(ticket_url) > 2000 or ticket_url !~* '^(https?://[][a-z0-9._:-]+([/?#][!-~]*)?)?$' then
    raise sqlstate 'RD002' using
      column = 'ticket_url',
      message = 'ticket_url is not a valid link',
      hint = 'Give an http or https URL of at most 2000 ASCII characters, without spaces, user name or password.';
  elsif length(note) > 4000 then
    raise sqlstate 'RD002' using
      column = 'note',
      message = format('note has %s characters', length(note)),
      hint = 'Give at most 4000, and link to the rest with ticket_url.';
  elsif length(resolved_in) > 240 then
    raise sqlstate 'RD002' using
      column = 'resolved_in',
      message = 'resolved_in is longer than 240 characters',
      hint = 'Give the code version as the workers report it.';
  end if;
end
$$;

-- Returns the code versions under which tasks of a queue died of a cause. A null element stands for deaths without one.
create or replace function rdq._versions_of_cause(queue text, fingerprint text) returns text[]
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return array(
    select c.code_version from rdq._counts_of_cause(queue, fingerprint, '-infinity') c
    union (
      -- Dead letters may be older than all rows of rdq.death_count. One of them, found in dead_by_cause, is enough to
      -- show that the cause exists.
      select d.code_version
      from rdq.dead d
      where d.queue = _versions_of_cause.queue and d.fingerprint = _versions_of_cause.fingerprint
      order by d.reason, d.error_class
      limit 1
    )
  );
end
$$;

-- Returns what the audit keeps of a note.
create or replace function rdq._noted(note rdq.cause_note) returns jsonb
language sql stable
return to_jsonb(note) - '{queue,fingerprint,old_versions,noted_by,noted_at}'::text[];
