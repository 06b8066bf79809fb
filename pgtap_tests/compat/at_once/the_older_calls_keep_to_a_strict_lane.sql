begin;
\ir ../../helpers/lanes.psql
select plan(13);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a', 3), pg_temp.put('b'), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
savepoint parked;
select is(rdq.redrive_lane('q', 'a', 'fixed'), 3::bigint, 'redrive_lane sends the letters of one lane');
select is(rdq.redrive_lane('q', 'a'), 0::bigint, 'once');
select is(pg_temp.drain(), 'a1, a2, a3', 'they run in their order');
select is(a.affected, 3::bigint, 'the audit has its reason') from rdq.audit_log(action => 'redrive_lane') a where a.reason = 'fixed';
select throws_ok($$ select rdq.redrive_lane('q', '') $$, 'RD002', null, 'a lane needs a name');

rollback to parked;
select is(r.redriving || ' ' || r.skipped, '1 0', 'redrive_many counts its own ids') from rdq.redrive_many(array[pg_temp.id('a1')]) r;

rollback to parked;
select rdq.skip(pg_temp.id('b1'));
select is(array[a.archived, a.remaining, a.blocking], '{1,0,3}', 'dlq_archive leaves what a lane waits for')
from rdq.dlq_archive('{"queue": "q"}', '{"seen_count": 4}') a;

rollback to parked;
select rdq.skip(pg_temp.id('a1'));
select is(rdq.redrive_lane('q', 'a'), 2::bigint, 'a skipped letter is left out');
select rdq.cancel(pg_temp.id('a3'));
select is(rdq.redrive_lane('q', 'a', out_of_order => true), 1::bigint, 'out_of_order brings it back, but no cancelled task');

select rdq.alter_queue('r', '{"lane_order": "strict", "lane_on_dead": "skip"}');
select pg_temp.put('c', 1, 'r'), pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select throws_ok('select rdq.' || c.call, 'RD004', null, 'a lane that skips its dead refuses ' || c.call)
from unnest(array[$$redrive_lane('r', 'c')$$, $$redrive_where('r')$$, $$redrive_many(array[pg_temp.id('c1')])$$]) c (call);
select is(r.sent, 1::bigint, 'unless that is allowed') from rdq.redrive_where('r', out_of_order => true) r;

select * from finish();
rollback;
