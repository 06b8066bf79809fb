-- Only at this level can a queue be dropped.
begin isolation level read committed;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(19);

select rdq.alter_queue('billing', '{"max_running": 2}');
select pg_temp.out('a', 'a');
select l.claim_token, l.expires_at from rdq.lease l \gset
select ok(t.status = 'IN_FLIGHT' and t.sent_at between now() and clock_timestamp() and not t.presumed, 'a confirm is no success') from rdq.tasks t;
select rdq.heartbeat(array[pg_temp.id('a')], array[:'claim_token'::uuid], '30 days');
select is(count(*), 1::bigint, 'the confirm can be repeated') from rdq.sent(array[pg_temp.id('a')], array[:'claim_token'::uuid], '{orders}');
select is(l.expires_at, :'expires_at', 'neither that nor a heartbeat changes the lease') from rdq.lease l;
select is(rdq.settle('billing', 'orders', 'infinity'), 0::bigint, 'nothing is settled within the window');
select pg_temp.pass('960 hours');
select rdq._raise_low_water('{billing}', '0');
select rdq.tick();
select is(pg_temp.story('a'), 'FAILED KeyError', 'no tick reclaims or settles it');
select is((s.in_flight, s.expired)::text, '(1,0)', 'it is in flight') from rdq.queue_stats s;
select is((s.in_flight, s.expired, s.demand)::text, '(1,0,1)', 'and needs an intake') from rdq.recent_queue_stats() s;
select is((s.sent, date_trunc('day', s.oldest_sent_age), s.alive)::text, (1, interval '40 days', false)::text, 'the source counts it') from rdq.sources s;

select pg_temp.out('b', 'b'), pg_temp.out('c', 'c');
select is(pg_temp.status_of(pg_temp.id('c')), 'PENDING', 'sent leases count for max_running');
select rdq.cancel(pg_temp.id('b'));
select is(pg_temp.send(destination => 'other'), 1, 'a cancel frees the place at once');
select pg_temp.pass('6 minutes');
select is(rdq.settle('billing', 'orders', now() - interval '50 days'), 0::bigint, 'silence counts only as far as the intake has read');
select is(pg_temp.settle(), 1::bigint, 'and only for its destination');
select ok(t.status = 'SUCCEEDED' and t.presumed and t.sent_at is null, 'the success is presumed') from rdq.tasks t where t.task_id = pg_temp.id('a');

select rdq.submit('billing', 'h', 'x') as plain \gset
select c.claim_token from rdq.claim('{billing}', 'intake') c \gset
select is(o.origin, null, 'a submitted task has no origin') from rdq.origins(array[:'plain'::uuid], array[:'claim_token'::uuid]) o;
select is_empty(format($$ select rdq.sent('{%s}', '{%s}', '{orders}') $$, :'plain', :'claim_token'), 'and cannot be sent');
select throws_ok(format($$ select rdq.sent('{%s}', '{%s}', '{null}') $$, :'plain', :'claim_token'), 'RD002', null, 'a destination is needed');
select rdq.complete(:'plain', :'claim_token');
select is(t.presumed, false, 'a reported success is not presumed') from rdq.tasks t where t.task_id = :'plain';

select throws_ok($$ select rdq.drop_queue('billing') $$, 'RD004', null, 'a queue with a sent lease is not empty');
select rdq.settle('billing', 'other', clock_timestamp());
select rdq.alter_queue('billing', '{"keep_succeeded": 0, "keep_dead": "0s"}'), pg_temp.pass('1 second');
select rdq.tick();
select rdq.drop_queue('billing');
select is_empty($$ select from rdq.origin union all select from rdq.trip union all select from rdq.source $$, 'nothing outlives its task or queue');

select * from finish();
rollback;
