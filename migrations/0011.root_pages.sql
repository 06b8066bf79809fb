-- Every claim looks into these two tables, and in many databases they never get a row. An index that never had a row has
-- no root page, so PostgreSQL cannot cache where that is, and some versions read the index's metapage twice in each
-- search. A row that comes and goes leaves a root page behind.
insert into rdq.turn (lane_id, at, queue) values (gen_random_uuid(), 'infinity', '');
delete from rdq.turn where queue = '';

insert into rdq.low_water (queue, due_from, expires_from, looked_at, bottom_at, running)
values ('', '-infinity', '-infinity', '-infinity', '-infinity', '{}');
delete from rdq.low_water where queue = '';
