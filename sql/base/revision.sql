-- Revision: the number that orders schemas. It rises with every change of sql/ or migrations/ that reaches main.
--
-- It is the last number of rdq.version(), because the clients and installers of 0.8.0 compare that text.

create or replace function rdq.version() returns text
language sql immutable
return '0.2.46';

comment on function rdq.version() is
'Returns `0.2.` and the revision of this schema, as a text. It is not the version of rdq. To compare schemas, call
`rdq.revision`.';

create or replace function rdq.revision() returns integer
language sql stable
set search_path = pg_catalog, pg_temp
as $$
  select split_part(rdq.version(), '.', 3)::integer
$$;

comment on function rdq.revision() is
'Returns the revision of this schema, which rises with every change of it. A client works with the revision that it was
released with, and with that of the next release. Schemas before rdq 0.3.0 lack this function.';
