begin;
\ir ../helpers/recovery.psql
select plan(15);

savepoint empty;
select pg_temp.down(), pg_temp.lose('a b _', 3), pg_temp.live('3 minutes', 8), pg_temp.live('2 seconds', 3);
savepoint resting;
select pg_temp.up(), pg_temp.put('a'), pg_temp.work(), pg_temp.down(names => '^[b_]');
select pg_temp.live('1 second', 3);
select is(pg_temp.recovering(), 'b RESTING 3, RESTING 3', 'a success in a lane that was down ends its rest and its letters'' wait');
select pg_temp.up('^[b_]'), pg_temp.put('_'), pg_temp.work(), pg_temp.live('1 second', 3);
select is(pg_temp.recovering(), 'b RESTING 3', 'tasks without a lane count as one');

rollback to resting;
select pg_temp.down(names => '[123]$'), pg_temp.up(), pg_temp.put('a'), pg_temp.work();
select is(pg_temp.live('1 second', 3), 1, 'if the letters still fail, that was one probe');
select pg_temp.put('a'), pg_temp.work();
select is(pg_temp.live('1 second', 3), 0, 'and the next success is no news');

rollback to resting;
select pg_temp.down(names => '[123]$'), pg_temp.up(), pg_temp.put('c'), pg_temp.work(version => 'v2');
select is(pg_temp.live('1 second', 3, 'v2'), 3, 'a new version gets a probe at each destination');
select pg_temp.put('c'), pg_temp.work(version => 'v3');
select is(pg_temp.live('1 second', 3, 'v3'), 0, 'but not two within a rest');
select pg_temp.live('5 minutes', 6, 'v3'), pg_temp.put('c'), pg_temp.work(version => 'v2'), pg_temp.tick();
select is(r.versions, '{v3,v2,v1}', 'and is new only once') from rdq.recovery_queue r;

rollback to resting;
select pg_temp.pass('-1 day'), pg_temp.down(), pg_temp.lose('c'), pg_temp.lose('d'), pg_temp.up(), pg_temp.live('20 seconds', 3);
select unalike(pg_temp.recovering(), '%d RESTING%', 'a clock that is set back does not stop recovery');

rollback to empty;
select pg_temp.down(503, more => '{"retry_after": 3600}'), pg_temp.lose('_', 3), pg_temp.up(), pg_temp.put('_'), pg_temp.work();
select is(pg_temp.live('10 minutes', 5), 0, 'no probe comes before a Retry-After has passed, whatever the evidence');
select is(pg_temp.live('11 minutes'), 3, 'but then');

rollback to empty;
select pg_temp.down(), pg_temp.lose((select string_agg('l' || n || 'x', ' ') from generate_series(1, 40) n), 2), pg_temp.pass('20 seconds');
select pg_temp.tick(), pg_temp.tick();
select is(count(*), 1::bigint, 'beyond 25 lanes, a cause sends one probe for all') from rdq.due d where d.queue = 'q';
select pg_temp.work();
select is(pg_temp.live('316 seconds', 11), 11, 'and then one after each pause');
select cmp_ok(count(*), '>=', 6::bigint, 'its lanes take turns') from rdq.recoveries() r where r.probes > 0;
select pg_temp.lose('new', 9), pg_temp.live('316 seconds', 6);
select cmp_ok(r.probes, '>=', 1::bigint, 'one that went down last does not wait for them') from rdq.recoveries('{"lane": "new"}') r;
select pg_temp.up(), pg_temp.live('316 seconds'), pg_temp.live('5 seconds', 8);
select is(pg_temp.letters(), 0::bigint, 'one success lets the others go');

select * from finish();
rollback;
