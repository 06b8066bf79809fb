-- locator is where the broker has put the message, in the intake's own terms, and read_at when its consumer was seen to have
-- passed it: see sql/brokers/follow.sql. strangers is that of rdq.source when the trip began.
alter table rdq.trip
  add column if not exists locator jsonb,
  add column if not exists read_at timestamptz,
  add column if not exists strangers bigint;
