begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(9);

select rdq.alter_queue('billing', '{"lane_by": "handler", "lane_order": "strict"}');
select pg_temp.take(array[pg_temp.letter('b'), pg_temp.letter('a'), pg_temp.letter('c', '{"consumer": "other"}')]);
select rdq.redrive(t.id) from rdq.task t;
select is(pg_temp.send(), 2, 'each consumer has a lane');
select is(pg_temp.status_of(pg_temp.id('b')), 'IN_FLIGHT', 'in the order of the letters');
select pg_temp.pass('6 minutes');
select is(pg_temp.send(), 0, 'the next waits for the outcome of the first');
select lives_ok($$ select * from rdq.lanes, rdq.why_waiting(pg_temp.id('a')), rdq.doctor(true) $$, 'which can be looked at');
select is(rdq.settle('billing', 'orders', clock_timestamp(), 1) + pg_temp.settle(), 2::bigint, 'settling goes in batches');
select is(pg_temp.send(), 1, 'and lets the lane go on');

select throws_ok($$ select rdq.alter_queue('billing', '{"breaker": {}}') $$, 'RD002', null, 'a source that returns gets no breaker');
select rdq.source_seen('billing', 'kafka', false, '5 minutes', '1 hour');
select lives_ok($$ select rdq.alter_queue('billing', '{"breaker": {}}') $$, 'one that collects does');
select throws_ok($$ select rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 hour') $$, 'RD002', null, 'and then cannot return');

select * from finish();
rollback;
