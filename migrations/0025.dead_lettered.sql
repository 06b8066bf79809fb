-- The reason of a letter that a broker's consumer gave up on. The old rows passed a narrower check, so they are not read.
alter table rdq.dead
  drop constraint if exists dead_reason_check,
  add constraint dead_reason_check check (reason in (
    'EXHAUSTED', 'PERMANENT', 'AMBIGUOUS', 'DEADLINE', 'VANISHED', 'UNROUTABLE', 'CANCELLED', 'BEHIND', 'DEAD_LETTERED'
  )) not valid;
