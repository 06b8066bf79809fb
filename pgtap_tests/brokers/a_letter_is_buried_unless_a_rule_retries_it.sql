begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(19);

select is(pg_temp.take('a', '{"summary": {"broker": "kafka"}, "content_type": "application/json"}'), 'new DEAD', 'a letter is parked');
select is((t.status, t.dead_reason, t.handler, t.attempt_count)::text, '(DEAD,DEAD_LETTERED,orders,0)', 'under the name of its consumer')
from rdq.tasks t;
select is(pg_temp.story('a'), 'FAILED KeyError', 'with its failure as the first attempt');
select is(e -> 'headers', '{"broker": "kafka", "consumer": "orders", "destination": "orders"}', 'the headers say from where, and where to')
from rdq.envelope(pg_temp.id('a')) e;
select is(count(*), 1::bigint, 'the new reason is a filter') from rdq.dlq_list('{"dead_reason": "DEAD_LETTERED"}');
select is(pg_temp.take(array[pg_temp.letter('b'), pg_temp.letter('a'), pg_temp.letter('b')]), 'new DEAD, known, known',
  'an id counts once, also within a batch');
select rdq.archive(pg_temp.id('a'));
select is(pg_temp.take('a'), 'known', 'an archived letter is known');
select is(pg_temp.take('{}'::jsonb[]), null, 'an empty batch has no answers');

select '{"error": {"type": "Timeout"}}' as timeout \gset
select is(pg_temp.take('young', :'timeout' || pg_temp.ago('50 minutes')), 'new PENDING', 'a rule retries a recent failure');
select is(pg_temp.take('old', :'timeout' || pg_temp.ago('70 minutes')), 'new DEAD', 'but none older than retry_within');
select is(pg_temp.take('nowhere', :'timeout'::jsonb || '{"destination": null}'), 'new DEAD', 'nor one that cannot be sent');
select is(pg_temp.take('gone', '{"error": {"type": "Timeout", "class": "PERMANENT"}}'), 'new DEAD', 'nor one whose message is gone');
select is(pg_temp.take('bold', '{"error": {"class": "TRANSIENT"}}'), 'new DEAD', 'a letter cannot ask for a retry');
select is(pg_temp.send(), 0, 'the retry waits for its backoff');
select pg_temp.pass('61 seconds');
select is_empty($$ select from rdq.claim(null, 'runner', 10) $$, 'a runner of all queues leaves it to the intake');
select is(rdq.next_due_at(null), null, 'and is not woken for it');
select throws_ok($$ select rdq.policies('{billing}') $$, 'RD004', null, 'a runner that names the queue is refused');
select rdq.source_seen('billing', 'kafka', false, '5 minutes', '1 hour');
select is(c.task_id, pg_temp.id('young'), 'unless the source only collects') from rdq.claim(null, 'runner', 10) c;
select rdq.create_queue('jobs');
select rdq.submit('jobs', 'h', 'x');
select throws_ok($$ select rdq.source_seen('jobs', 'kafka', true, '5 minutes', '1 hour') $$, 'RD004', null, 'an intake takes over no job queue');

select * from finish();
rollback;
