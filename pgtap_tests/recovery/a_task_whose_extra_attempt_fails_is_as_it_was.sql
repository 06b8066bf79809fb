begin;
\ir ../helpers/recovery.psql
select plan(15);

create temporary view facts as
select
  (select jsonb_agg(d order by d.task_id) from rdq.dead d) as letters, (select sum(c.deaths) from rdq.death_count c) as deaths,
  (select count(*) from event) as events, (select count(*) from rdq.dedupe) as keys;

savepoint empty;
select rdq.submit('q', 'h', 'a1', lane => 'a', dedupe_key => 'k');
select pg_temp.down(), pg_temp.work(), pg_temp.tick(), pg_temp.pass('20 seconds');
create temporary table before as table facts;
select pg_temp.tick();
savepoint sent;
select results_eq(
  $$select f.status, f.dead_reason from rdq.claim('{q}', 'w') c, rdq.fail(c.task_id, c.claim_token, 'Timeout', error_class => 'AMBIGUOUS') f$$,
  $$values ('DEAD', null)$$, 'the worker is told of no death, whatever the error');
select pg_temp.tick();
select results_eq('table facts', 'table before', 'the letter, the counts and the chat are as they were');
select rdq.regroup('q');
select is(f.letters, b.letters, 'and a regroup keeps its cause') from facts f, before b;
select is(array_agg(h.detail ->> 'rdq_recovery' order by h.attempt_no), '{NULL,probe}', 'the history has the attempt') from rdq.history(pg_temp.id('a1')) h;
select is(pg_temp.live('3 minutes', 3), 0, 'a letter is not probed again before its delay has passed');
select is(pg_temp.live('6 minutes', 2), 1, 'and then it is');

rollback to sent;
select rdq.release(array[c.task_id], array[c.claim_token]) from rdq.claim('{q}', 'w') c;
select results_eq('table facts', 'table before', 'a release leaves it as it was too');

rollback to sent;
select isnt(rdq.submit('q', 'h', 'a2', lane => 'a', dedupe_key => 'k'), pg_temp.id('a1'), 'new work does not join a probe');
select is(pg_temp.start(), 'a2', 'a claim starts the new task');
select is(f.letters, b.letters, 'and puts the probe back') from facts f, before b;

rollback to sent;
select rdq.cancel(pg_temp.id('a1')), pg_temp.live('1 minute', 2);
select is(pg_temp.dead() || '/' || pg_temp.recovering(), 'a1 CANCELLED/', 'a person can cancel it');

rollback to empty;
select rdq.alter_queue('q', '{"max_attempts": 2, "ambiguous_attempts": 2}'), pg_temp.down(), pg_temp.lose('_');
select is(pg_temp.live('65 minutes', 4), 4, 'a task that still retries is probed');
select is(format('%s %s %s', t.status, t.attempt_count, pg_temp.minutes(t.next_attempt_at)), 'PENDING 1 1180', 'and keeps its budget and its time')
from rdq.tasks t where t.queue = 'q';
select rdq.envelope(pg_temp.id('_1')) as envelope \gset
savepoint probed;
select pg_temp.up(), pg_temp.live('65 minutes');
select is(t.status, 'SUCCEEDED', 'it is delivered long before that time') from rdq.tasks t where t.queue = 'q';
rollback to probed;
select rdq.cancel(pg_temp.id('_1')), rdq.purge(pg_temp.id('_1'));
select rdq.import_tasks(jsonb_build_array(:'envelope'::jsonb), allow_pending => true);
select is(t.attempt_count::integer, 1, 'an import keeps its budget too') from rdq.tasks t where t.queue = 'q';

select * from finish();
rollback;
