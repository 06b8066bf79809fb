-- The places that tasks keep while they are claimed ahead: see sql/engine/place.sql.
create index if not exists lease_by_place on rdq.lease (queue, seq) where lane_id is null and seq is not null;
