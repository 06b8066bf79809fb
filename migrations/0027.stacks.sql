-- Each distinct stack of a queue, once or nearly so: see sql/base/stack.sql. With copy in the primary key, two
-- transactions that store the same stack do not wait for each other.
create table if not exists rdq.stack (
  key text collate "C" not null,
  copy uuid not null default gen_random_uuid(),
  queue text collate "C" not null,
  content text not null,
  primary key (key, copy)
);

-- Stacks that may have lost their last attempt, and that a tick has to look at.
create table if not exists rdq.loose_stack (
  id uuid primary key,
  key text collate "C" not null
);
