-- What rdq needs to recognise a request that is repeated because its answer was lost.

-- The handler, and the SHA-256 of the payload, that a task was submitted with. Null until a redrive replaces them.
alter table rdq.task
  add column if not exists first_handler text collate "C",
  add column if not exists first_payload_hash bytea;
