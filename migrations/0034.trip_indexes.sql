-- The trips that a letter with other headers may belong to, and those whose consumer has yet to read them.
create index if not exists trip_by_content on rdq.trip (digest, presumed, claimed_at) where letter_id is null;
create index if not exists trip_unread on rdq.trip (queue, destination, sent_at) where sent_at is not null and locator is not null and read_at is null;
