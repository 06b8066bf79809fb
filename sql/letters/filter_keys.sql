-- Filter keys: which keys a filter has, and what each means.
--
-- A key is a row of _filter_keys() and a condition in _matches(). That one matcher serves every list, count and verb:
-- an archived letter reaches it through _letter(), and a task that waits or runs through _as_letter().
--
-- An ignored key would make a purge delete more than was meant. So _read_filter() refuses a key that lacks its row or
-- its condition. Code that goes round _matches() names the keys that it handles, and refuses the others or leaves them
-- to _matches(). CONTRIBUTING.md says how to add a key.

-- Defines the keys of a filter.
--
--   kind         the kind of its value, as _typed() reads it
--   of_retrying  whether the lists of retrying tasks take it. If not, they refuse it, and lists of all failures show
--                only dead letters.
--   lookup       what is read to test a dead letter. This chooses a plan, and never changes which letters match.
--                  cause_index  a column of the index dead_by_cause (tables.sql), so a count need not read the table
--                  time         dead_at, by which the lists are ordered
--                  row          another column of rdq.dead
--                  search       a text, or another table. That is slow, so a few matches are remembered by their ids.
create or replace function rdq._filter_keys() returns table (key text, kind text, of_retrying boolean, lookup text)
language sql immutable parallel safe
as $$
  values
    ('queue',        'text',          true,  'cause_index'),
    ('handler',      'text',          true,  'cause_index'),
    ('error_type',   'text',          true,  'cause_index'),
    ('error_class',  'text',          true,  'cause_index'),
    ('dead_reason',  'text',          false, 'cause_index'),
    ('fingerprint',  'text',          true,  'cause_index'),
    ('cause',        'text',          true,  'cause_index'),
    ('fingerprints', 'array',         true,  'cause_index'),
    ('code_version', 'text',          true,  'cause_index'),
    ('lane',         'text',          true,  'row'),
    ('message',      'text',          true,  'search'),
    ('where',        'text',          true,  'search'),
    ('since',        'date or time',  true,  'time'),
    ('until',        'date or time',  true,  'time'),
    ('redrive_id',   'uuid',          false, 'row'),
    ('task_ids',     'list of uuids', false, 'row')
$$;

-- Returns the keys of a filter, with the kinds of their values.
create or replace function rdq._filter_kinds() returns jsonb
language sql immutable
return (select jsonb_object_agg(k.key, k.kind) from rdq._filter_keys() k);

-- Returns the filter keys whose column "lookup" in _filter_keys() has one of these values.
create or replace function rdq._keys_by_lookup(variadic lookups text[]) returns text[]
language sql immutable parallel safe
return array(select k.key from rdq._filter_keys() k where k.lookup = any (lookups));

-- Returns the filter keys that only dead letters can match, such as dead_reason.
create or replace function rdq._keys_of_letters() returns text[]
language sql immutable parallel safe
return array(select k.key from rdq._filter_keys() k where not k.of_retrying);

-- Returns the ids that a filter lists.
create or replace function rdq._task_ids(filter jsonb) returns uuid[]
language sql immutable
return array(select jsonb_array_elements_text(filter -> 'task_ids')::uuid);

-- Returns the fingerprints that a filter lists.
create or replace function rdq._fingerprints(filter jsonb) returns text[]
language sql immutable parallel safe
return array(select jsonb_array_elements_text(filter -> 'fingerprints'));

-- Returns the one fingerprint that a filter allows, or null. dead_by_fingerprint then has the matches in the order of
-- their deaths.
create or replace function rdq._only_fingerprint(filter jsonb) returns text
language sql immutable parallel safe
return coalesce(
  filter ->> 'fingerprint', case when filter -> 'fingerprints' -> 1 is null then filter -> 'fingerprints' ->> 0 end
);

-- Returns a time limit of a filter as a timestamp; key is 'since' or 'until'.
create or replace function rdq._bound(filter jsonb, key text) returns timestamptz
language plpgsql immutable parallel safe
-- Declared immutable, so that the planner evaluates it once; the cast itself is only stable, and would run for each
-- row. That is safe because the times in a filter have an offset from UTC, and do not depend on the session's time
-- zone.
as $$
begin
  return (filter ->> key)::timestamptz;
end
$$;

-- The conditions of _matches() that also apply to rows of rdq.death_count. _trend_filter() lists their keys.
create or replace function rdq._cause_matches(
  filter jsonb, queue text, handler text, error_type text, error_class text, reason text, fingerprint text
) returns boolean
language sql immutable parallel safe
return (filter ->> 'queue' is null or queue collate "C" = filter ->> 'queue')
  and (filter ->> 'handler' is null or handler collate "C" = filter ->> 'handler')
  and (filter ->> 'error_type' is null or error_type collate "C" like rdq._like(filter ->> 'error_type'))
  and (filter ->> 'error_class' is null or error_class collate "C" = filter ->> 'error_class')
  and (filter ->> 'dead_reason' is null or reason collate "C" = filter ->> 'dead_reason')
  and (filter ->> 'except_reason' is null or reason collate "C" <> filter ->> 'except_reason')
  and (rdq._only_fingerprint(filter) is null or fingerprint collate "C" = rdq._only_fingerprint(filter))
  and (filter -> 'fingerprints' is null or fingerprint collate "C" = any (rdq._fingerprints(filter)))
  -- A cancelled task keeps its fingerprint, but belongs to no cause, unless the filter also gives a dead_reason.
  and (filter ->> 'cause' is null or filter ? 'dead_reason' or reason collate "C" <> 'CANCELLED');

-- Tells whether a message contains a text, which may have been copied from a chat.
create or replace function rdq._contains(message text, typed text) returns boolean
language sql immutable parallel safe
-- Inlined. strpos() would also count the characters before the match, and take twice as long for one deep in the message.
return split_part(message collate "C", typed, 1) <> message or rdq._has_copied(message, typed);

-- As _contains(), for what is left of a message after its redaction.
create or replace function rdq._redacted_contains(message text, typed text) returns boolean
language plpgsql immutable strict parallel safe
as $$
begin
  message := rdq._redacted_message(message);
  return rdq._contains(message, typed);
end
$$;

-- Tells whether a letter matches a filter, and its queue matches patterns. Null counts as false.
create or replace function rdq._matches(letter rdq.dead, filter jsonb, patterns text[]) returns boolean
language sql stable
-- The planner inlines this function into the calling query. With a custom plan, the planner drops the conditions that
-- the filter does not have, and chooses the index by the others. A subquery would prevent that, so a condition reads
-- another table through a function, like _document().
return rdq._cause_matches(
    filter, letter.queue, letter.handler, letter.error_type, letter.error_class, letter.reason, letter.fingerprint
  )
  and (filter ->> 'code_version' is null or letter.code_version = filter ->> 'code_version')
  -- The whole message is not tested first, although that would be quicker: the time would tell what it contains.
  and (filter ->> 'message' is null or case
    when not filter ? 'whole_in' or filter -> 'whole_in' ? letter.queue
      then rdq._contains(letter.message, filter ->> 'message')
        -- A text that was copied from a chat, or from a viewer.
        or rdq._from_chat(filter ->> 'message') ~ '<(id|value)>'
          and rdq._redacted_contains(letter.message, filter ->> 'message')
    else rdq._redacted_contains(letter.message, filter ->> 'message')
  end)
  and (filter ->> 'since' is null or letter.dead_at >= rdq._bound(filter, 'since'))
  and (filter ->> 'until' is null or letter.dead_at < rdq._bound(filter, 'until'))
  and (filter ->> 'redrive_id' is null or letter.redrive_id = (filter ->> 'redrive_id')::uuid)
  and (filter -> 'task_ids' is null or letter.task_id = any (rdq._task_ids(filter)))
  and (patterns is null or letter.queue like any (patterns))
  and (filter ->> 'lane' is null or letter.lane_id = rdq._lane_id(letter.queue, filter ->> 'lane'))
  -- The test of task_id is for _check_conditions(), which passes a letter of nulls: FIELD=(absent) would match that.
  and (not filter ? 'where'
    or (letter.task_id is not null and rdq._document(letter.task_id) @@ rdq._where_path(filter ->> 'where')) is true);

-- Presents a waiting or running task as a row of rdq.dead, so that _matches() can test it. The error columns come from
-- failure, its last failed attempt, which may be null. Columns that only a death sets are null, and match no condition.
create or replace function rdq._as_letter(
  task_id uuid, queue text, handler text, life integer, lane_id uuid, failure rdq.attempt
) returns rdq.dead
language sql immutable parallel safe
-- A row constructor, by position, because the planner can see through it. If rdq.dead gains a column, the installation
-- fails here.
return row(
  task_id, queue, handler, life,
  failure.finished_at, -- dead_at
  null, -- reason
  failure.error_class, coalesce(failure.error_type, nullif(failure.outcome, 'FAILED')), left(failure.message, 200),
  null, -- fingerprint
  failure.code_version,
  null, -- redrive_id
  lane_id,
  null, null -- seq, blocks
)::rdq.dead;

-- Returns a filter without the keys that cannot be tested on a row from _as_letter(). The caller tests the lane in an
-- index, and the fingerprints last, because they are slow to compute. except_reason concerns only dead letters.
create or replace function rdq._live_filter(filter jsonb) returns jsonb
language sql immutable parallel safe
return filter - '{lane,cause,fingerprint,fingerprints,except_reason}'::text[];

-- A safety net: refuses (RD002) a filter with a key for which _matches() has no condition, and which would so select
-- every task. Each key is tested alone on a letter whose columns are all null, which no real condition matches.
create or replace function rdq._check_conditions(filter jsonb) returns void
language plpgsql stable
as $$
declare
  blank rdq.dead;
  key text;
  alone jsonb;
begin
  for key, alone in select f.key, jsonb_build_object(f.key, f.value) from jsonb_each(filter) f loop
    if rdq._matches(blank, alone, null) then
      raise sqlstate 'RD002' using
        message = format('filter.%s has no condition, and would select every task', key),
        hint = 'This is a bug in rdq. Each key of rdq._filter_keys() needs a condition in rdq._matches().';
    end if;
  end loop;
end
$$;
