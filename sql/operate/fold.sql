-- Folding: fingerprints that look alike are shown as one cause.

create or replace function rdq._fold(fingerprints text[], task_ids uuid[])
returns table (fingerprint text, cause text, pattern text)
language sql stable
as $$
  select f.fingerprint, f.fingerprint, null from unnest(fingerprints) f (fingerprint)
$$;

comment on function rdq._fold(text[], uuid[]) is
'Returns the cause of each of the distinct fingerprints of one queue. task_ids has, for each, a dead or retrying task whose last
failure has it. A fingerprint that is not folded is its own cause, and has no pattern.';
