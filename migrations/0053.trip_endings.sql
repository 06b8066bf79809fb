-- The trips that a letter may follow without a marker, and those that show a consumer to be recognisable.
create index if not exists trip_presumed on rdq.trip (queue, (locator -> 'offset')) where presumed and locator ? 'offset';
create index if not exists trip_returned on rdq.trip (queue, destination, claimed_at) where marked is not null;
create index if not exists trip_silent on rdq.trip (queue, destination, claimed_at) where marked is null and has_successor is null;
