begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/standing.psql
select plan(9);

select pg_temp.succeed('key'), pg_temp.die(5, lane => 'key'), pg_temp.succeed('key', handler => 'other'), pg_temp.succeed('elsewhere');
select is(pg_temp.stands('key'), 'ONGOING still_failing', 'other handlers and lanes prove nothing');
select pg_temp.succeed('key');
select is(pg_temp.stands('key'), 'OVER lane_works', 'a key was replaced');

select pg_temp.succeed('few'), pg_temp.die(4, lane => 'few'), pg_temp.succeed('few');
select alike(s.summary, 'it goes on: a task failed % ago, while others succeed', 'four in a row are too few') from standing s where s.lane = 'few';
select pg_temp.die(lane => 'mixed'), pg_temp.succeed('mixed') from generate_series(1, 25);
select pg_temp.stumble(1, lane => 'late'), pg_temp.succeed('late') from generate_series(1, 6);
select rdq.retry_now(d.task_id) from rdq.due d where d.queue = 'q';
select pg_temp.work('E'), pg_temp.succeed('late');
select is(pg_temp.stands('late'), 'ONGOING task_failed', 'bad payloads that came apart and died together');

select pg_temp.die(20, lane => 'ragged');
select pg_temp.succeed('ragged'), pg_temp.die(lane => 'ragged'), pg_temp.succeed('ragged') from generate_series(1, 3);
select is(pg_temp.stands('ragged'), 'OVER lane_works', 'an outage that ends raggedly');

select pg_temp.die(), pg_temp.succeed(handler => 'other'), pg_temp.succeed('elsewhere') from generate_series(1, 5);
select is(pg_temp.stands(), 'ONGOING still_failing', 'without a lane, each handler is one');
select pg_temp.succeed();
select is(pg_temp.stands(), 'OVER lane_works', 'which works again');

select pg_temp.pass('2 hours');
select is(pg_temp.stands('mixed'), 'UNKNOWN others_succeed', 'bad payloads in a healthy lane are not over');
select rdq.alter_queue('q', '{"keep_succeeded": "1 hour"}');
select rdq.tick(), pg_temp.succeed('mixed');
select is(pg_temp.stands('mixed'), 'UNKNOWN others_succeed', 'nor when the successes between them are purged');

select * from finish();
rollback;
