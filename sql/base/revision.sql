-- Revision: the number that orders schemas. It rises with every change of sql/ or migrations/ that reaches main.
--
-- People install from a checkout, so every state of main counts as released. The revision is the last number of
-- rdq.version(), because released installers and clients compare that text, and so recognize a newer schema too. "make
-- release" raises it.

create or replace function rdq.version() returns text
language sql immutable
return '0.2.41';

comment on function rdq.version() is
'Returns `0.2.` and the revision of this schema. It is kept for programs that compare it: the runners of 0.2.0 accept no
other beginning. It is not the version of rdq. To see which schema you have, call `rdq.revision`.';

create or replace function rdq.revision() returns integer
language sql stable
set search_path = pg_catalog, pg_temp
as $$
  select split_part(rdq.version(), '.', 3)::integer
$$;

comment on function rdq.revision() is
'Returns the revision of this schema, which rises with every change of it. A client works with the revision that it was
released with, and with every higher one. Schemas before rdq 0.3.0 lack this function.';
