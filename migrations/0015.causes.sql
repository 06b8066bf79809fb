-- How many tasks died of what, and when: see sql/operate/trend.sql. first_at and last_at are in the same hour. Rows are
-- inserted and deleted, and never updated.
create table if not exists rdq.death_count (
  first_at timestamptz not null,
  last_at timestamptz not null,
  deaths bigint not null,
  id uuid not null default gen_random_uuid(),
  folded boolean not null,
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  handler text collate "C" not null,
  reason text collate "C" not null,
  error_class text collate "C",
  error_type text collate "C",
  code_version text collate "C",
  primary key (queue, folded, fingerprint, last_at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists death_count_by_time on rdq.death_count (queue, last_at) where folded;

-- Of earlier deaths, only those that are still dead letters are known.
insert into rdq.death_count (
  first_at, last_at, deaths, folded, queue, fingerprint, handler, reason, error_class, error_type, code_version
)
select min(dead_at), max(dead_at), count(*), true, queue, fingerprint, handler, reason, error_class, error_type, code_version
from rdq.dead
where dead_at > now() - interval '90 days' and not exists (select from rdq.death_count)
group by date_bin('1 hour', dead_at, 'epoch'), queue, fingerprint, handler, reason, error_class, error_type, code_version
order by queue, max(dead_at);

-- What people have noted on a cause: see sql/operate/cause_note.sql. Deaths under old_versions do not reopen it.
create table if not exists rdq.cause_note (
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  state text collate "C" not null default 'OPEN' check (state in ('OPEN', 'ACKNOWLEDGED', 'RESOLVED')),
  ticket_url text collate "C",
  note text collate "C",
  resolved_in text collate "C",
  resolved_at timestamptz,
  old_versions text[] collate "C",
  noted_by text collate "C",
  noted_at timestamptz,
  primary key (queue, fingerprint)
);
