begin;
\ir ../../helpers/lanes.psql
select plan(9);

create function pg_temp.reclaimed(spare interval default '1 day') returns text
language sql
return (select coalesce(string_agg(n.name, ' ' order by n.name), '') from rdq.reclaim(spare => spare) r join named n on n.id = r.task_id);

select pg_temp.put('a b'), pg_temp.start(lease => '1 second'), pg_temp.put('c'), pg_temp.start(lease => '3610 seconds');
select pg_temp.pass('1 hour');
select is(pg_temp.reclaimed(), '', 'the grace does not count from the expiry, since an outage may be long');
select rdq.heartbeat(array[l.task_id], array[l.claim_token], '1 second') from rdq.lease l where l.task_id = pg_temp.id('b1');
select pg_temp.pass('12 seconds');
select from rdq.tick(spare => '1 day');
select is(pg_temp.reclaimed(), '', 'it lasts for a while');
select pg_temp.pass('9 seconds');
select is(pg_temp.reclaimed(), 'a1', 'and ends after 20 seconds, except for leases that were renewed or expired later');
select pg_temp.pass('12 seconds');
select from rdq.claim('{q}', 'w', 10, spare => '1 day');
select is_empty('select * from rdq.lease', 'these have their own 20 seconds');
select rdq.tick();
select is_empty('select * from rdq.spared', 'and nothing is kept afterwards');

-- As if the server started again and again. Plans keep what an immutable function returned.
create or replace function rdq._restart_grace() returns interval language sql immutable return interval '1000 years';
discard plans;
select pg_temp.put('d'), pg_temp.start(lease => '1 second');
select pg_temp.pass(clock_timestamp() - pg_postmaster_start_time() + '1 minute');
select is(pg_temp.reclaimed(null), '', 'a lease from before a start of the server is spared');
select pg_temp.pass('15 seconds');
select is(pg_temp.reclaimed(null), '', 'for a while');
select pg_temp.pass('6 seconds');
select is(pg_temp.reclaimed(null), 'd1', 'but not for ever');
select is(pg_temp.status_of(pg_temp.id('d1')), 'PENDING', 'its task waits again');

select * from finish();
rollback;
