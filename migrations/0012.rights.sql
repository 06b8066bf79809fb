-- Two more capabilities, redaction, and the tokens of the server.

alter table rdq.queue add column if not exists redact text[] collate "C" not null default '{}';

alter table rdq.access
  drop constraint if exists access_capability_check,
  add constraint access_capability_check
    check (capability in ('producer', 'worker', 'viewer', 'inspector', 'operator', 'admin', 'server'));

create table if not exists rdq.token (
  id text collate "C" primary key,
  secret_hash bytea not null,
  role regrole not null,
  -- The role must still have this name. A dump has a dropped role as a number, which may be any role's on another server.
  role_name text collate "C" not null,
  -- Whether the role had the rights of the schema's owner when the token was created.
  as_owner boolean not null,
  actor text collate "C" not null,
  note text collate "C",
  created_at timestamptz not null,
  expires_at timestamptz
);

-- A request that writes here locks the row until it ends. So this is a table of its own, without a foreign key: no
-- request can keep its token from being revoked.
create table if not exists rdq.token_use (
  id text collate "C" primary key,
  last_used_at timestamptz
);
