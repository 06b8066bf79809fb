begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(24);

select pg_temp.out('a');
select is(pg_temp.take('guess', pg_temp.marker('a', 3)), 'new DEAD', 'the marker of a trip that never was is another message');
select is(pg_temp.take('a2', pg_temp.marker('a', 2) || '{"error": {"type": "ValueError"}}'), 'returned PENDING', 'the comeback fails the attempt');
select is(pg_temp.take('a2', pg_temp.marker('a', 2)), 'known', 'once');
select is((t.task_id, t.outcome)::text, (pg_temp.id('a'), 'known')::text, 'its id names the task')
from rdq.take_in('billing', jsonb_build_array(pg_temp.letter('a2')), '{body}', '{origin}') t;
select is(pg_temp.send(), 0, 'the ladder applies');
select pg_temp.pass('61 seconds');
select is(pg_temp.send(), 1, 'then it is sent again');
select is(pg_temp.take('a2', pg_temp.marker('a', 2) || jsonb_build_object('id', gen_random_uuid())), 'known',
  'a redelivery with a random id does not fail the next trip');
select rdq.alter_queue('billing', '{"max_attempts": 2}');
select is(pg_temp.take(array[pg_temp.letter('a3', pg_temp.marker('a', 3)), pg_temp.letter('twin', pg_temp.marker('a', 3))]),
  'returned DEAD, known', 'the budget applies, and a trip comes back once');
select is(pg_temp.story('a'), 'FAILED KeyError, FAILED ValueError, FAILED KeyError', 'three failures are one task');

select rdq.redrive(pg_temp.id('a'), 'mended'::text);
select c.claim_token from rdq.claim('{billing}', 'intake') c \gset
select is((o.origin = 'origin', o.edited)::text, '(t,t)', 'the intake learns of an edit')
from rdq.origins(array[pg_temp.id('a')], array[:'claim_token'::uuid]) o;
select is(pg_temp.take('a4', pg_temp.marker('a', 4), 'mended'), 'returned PENDING', 'the edited payload joins, even before the confirm');
select is_empty(format($$ select rdq.sent(array[pg_temp.id('a')], array[%L::uuid], '{orders}') $$, :'claim_token'), 'which then changes nothing');
select rdq.cancel(pg_temp.id('a'));

select pg_temp.out('b', 'b', confirm => false);
select pg_temp.pass('2 minutes');
-- Twice, because a server that has just started spares leases for a while.
select rdq.reclaim();
select pg_temp.pass('1 minute');
select rdq.reclaim();
select is(pg_temp.take('b?', '{}', 'b'), 'new DEAD', 'after the intake died, an equal letter may be another message');
select is(pg_temp.take('b2', pg_temp.marker('b', 2), 'b'), 'known', 'but the marked one is known');
select is(pg_temp.story('b'), 'FAILED KeyError, LEASE_EXPIRED late FAILED', 'and noted');
select rdq.cancel(pg_temp.id('b'));

select pg_temp.out('c', 'c'), pg_temp.out('d', 'd'), pg_temp.out('e', 'e');
select rdq.start_run('cancel', '{"queue": "billing"}');
select rdq.archive(pg_temp.id('d')), rdq.purge(pg_temp.id('e'));
select is(pg_temp.take('c2', pg_temp.marker('c', 2), 'c'), 'known', 'a cancelled task still has the message');
select is(pg_temp.take('d2', pg_temp.marker('d', 2), 'd'), 'known', 'so has an archived one');
select is(pg_temp.take('e2', pg_temp.marker('e', 2), 'e'), 'new DEAD', 'a purged one has not');

select pg_temp.out('f', 'f');
select pg_temp.pass('6 minutes');
select is(pg_temp.settle(), 1::bigint, 'cancelled trips are not settled');
select is(pg_temp.take('f2', pg_temp.marker('f', 2) || '{"error": {"type": "Timeout"}}', 'f'), 'late DEAD', 'a comeback after the window is parked');
select is(pg_temp.story('f'), 'FAILED KeyError, SUCCEEDED late FAILED', 'the presumed success has a late failure');
select is(h.detail, jsonb_build_object('presumed', true, 'came_back_as', pg_temp.id('f2')), 'that names the new task')
from rdq.history(pg_temp.id('f'), 1) h;
select is((t.headers ->> 'late_failure_of')::uuid, pg_temp.id('f'), 'and the other way round') from rdq.task t where t.id = pg_temp.id('f2');
select is(pg_temp.take('f2', pg_temp.marker('f', 2) || jsonb_build_object('id', gen_random_uuid()), 'f'), 'known', 'once');

select * from finish();
rollback;
