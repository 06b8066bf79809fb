begin isolation level read committed;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(17);

-- The queue q always has tasks that may wait. What happens in r concerns a worker of both.
create function pg_temp.gets(queues text[] default '{q,r}', runner text default 'tester') returns boolean
language sql
return (select count(*) > 0 from rdq.claim_ahead(queues, runner, 2));
select rdq.submit('q', 'h', 'x') from generate_series(1, 100);

select rdq.pause_queue('q');
select ok(not pg_temp.gets(), 'a paused queue gives nothing');
select rdq.resume_queue('q');
select ok(pg_temp.gets(), 'until it is resumed');

select pg_temp.put('a', queue => 'r');
select ok(not pg_temp.gets(), 'a lane that is ready comes first');
select ok(pg_temp.gets('{q}'), 'but only for the workers of its queue');
select rdq.pause_queue('r');
select ok(pg_temp.gets(), 'and not while that is paused');
select rdq.resume_queue('r'), pg_temp.start(queue => 'r'), pg_temp.start(queue => 'r');
select ok(pg_temp.gets(), 'or once the lane is served');

update rdq.lease set expires_at = clock_timestamp() where queue = 'r';
select ok(not pg_temp.gets(), 'an expired lease comes first');
select is(count(*), 1::bigint, 'and is left to rdq.claim') from rdq.lease where queue = 'r';
select pg_temp.start(queue => 'r');
select ok(pg_temp.gets(), 'which takes it back');

select rdq.alter_queue('r', '{"max_running": 100}'), pg_temp.start(queue => 'r');
select ok(pg_temp.gets(), 'a queue whose tasks may not wait is no obstacle while none is due');
select rdq.submit('r', 'h', 'x');
select ok(not pg_temp.gets(), 'then it comes first');
select rdq.pause_queue('r');
select ok(pg_temp.gets(), 'unless it is paused');

select rdq.runner_seen(name, 'host', '1') from unnest('{sick,tester}'::text[]) name;
select rdq.report(array_agg(c.task_id), array_agg(c.claim_token), array_agg('{}'::jsonb)) from rdq.claim('{q}', 'sick', 20) c;
select ok(not pg_temp.gets(runner => 'sick'), 'a worker that is slowed gets nothing');
select ok(pg_temp.gets(), 'while the other does');

-- No tick sets a mark above a ticket. This one shows where the search begins.
select rdq.submit('q', 'h', 'above') as above \gset
insert into rdq.low_water (queue, due_from, expires_from, looked_at, bottom_at, running)
select 'q', due_at, '-infinity', clock_timestamp(), clock_timestamp(), '{}' from rdq.due where task_id = :'above';
select is(pg_temp.ahead(), 'above', 'the search begins at the low water');
select is(pg_temp.ahead(), '', 'and does not look below it');
update rdq.low_water set looked_at = looked_at - interval '61 seconds';
select is(pg_temp.ahead(1), 'x', 'unless the mark is old');

select * from finish();
rollback;
