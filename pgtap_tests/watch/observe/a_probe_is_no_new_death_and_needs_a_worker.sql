-- At a higher level, an empty lane keeps its turn until the next transaction.
begin isolation level read committed;
\ir ../../helpers/recovery.psql
select plan(5);

create temporary view gauges as
select h.failed, s.demand from rdq.queue_health() h join rdq.recent_queue_stats() s using (queue) where queue = 'q';

select pg_temp.down(), pg_temp.lose('a', 3);
select is(demand, 0::bigint, 'a recovery that rests needs no worker') from gauges;
select pg_temp.pass('1 minute');
select is(demand, 1::bigint, 'until its probe is due') from gauges;

select pg_temp.tick();
select is(array[pg_temp.letters(), failed], '{2,3}', 'a letter that is out for a probe counts as failed') from gauges;
select pg_temp.work();
select is(failed, 3::bigint, 'so that its return is no new death') from gauges;

select pg_temp.up(), pg_temp.live('5 minutes', 2);
select is(array[failed, demand], '{0,0}', 'a letter that was delivered does not count') from gauges;

select * from finish();
rollback;
