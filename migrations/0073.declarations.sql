-- The policies that workers have declared, stored once for all their queues: see sql/admin/declarations.sql.
create table if not exists rdq.declaration (
  id uuid not null,
  digest bytea not null,
  primary key (id)
);

create table if not exists rdq.declared_policy (
  handler text collate "C" not null,
  declaration_id uuid not null,
  policy jsonb not null,
  primary key (declaration_id, handler)
);
