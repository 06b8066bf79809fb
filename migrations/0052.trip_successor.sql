-- A new letter has taken over the round of this trip: see sql/brokers/unasked.sql.
alter table rdq.trip add column if not exists has_successor boolean;
