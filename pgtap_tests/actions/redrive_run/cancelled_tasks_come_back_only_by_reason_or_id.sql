begin;
\ir ../../helpers/lanes.psql
select plan(16);

-- Five tasks fail alike. Two are cancelled while they wait for their retry, and three die of the next attempt.
select rdq.alter_queue('q', '{"max_attempts": 2}');
select pg_temp.put('_', 5);
select pg_temp.report(pg_temp.start(), '{"class": "TRANSIENT", "type": "Timeout"}');
select rdq.cancel(pg_temp.id('_1')), rdq.cancel(pg_temp.id('_2'));
select pg_temp.pass('2 days');
select pg_temp.report(pg_temp.start(), '{"class": "TRANSIENT", "type": "Timeout"}');
select g.fingerprint as cause from rdq.dlq_groups('{"queue": "q"}') g where g.count = 5 \gset

select * from rdq.preview_run('redrive', jsonb_build_object('queue', 'q', 'fingerprint', :'cause')) \gset
select is(array[:'matched', :'groups'::jsonb #>> '{0,count}'], '{3,3}', 'a preview counts what will go');
select alike((:'warnings'::text[])[1], '2 were cancelled on purpose and are left out%', 'and says what is left out');
select is(p.matched, 5::bigint, 'a purge takes them all') from rdq.preview_run('purge', '{"queue": "q"}') p;

savepoint dead;
select rdq.start_run('redrive', jsonb_build_object('queue', 'q', 'fingerprint', :'cause'), '{"slow_start": false}');
select is(array[r.matched, r.done, r.skipped], '{3,3,0}', 'a redrive of their cause sends the others') from rdq.runs r;
select is(pg_temp.dead(), '_1 CANCELLED, _2 CANCELLED', 'the cancelled ones stay dead');
select is(a.filter - 'states', jsonb_build_object('queue', 'q', 'fingerprint', :'cause'), 'the audit has the filter as it was given')
from rdq.audit_log(action => 'redrive_where') a;
rollback to dead;

select rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.dead(), '_1 CANCELLED, _2 CANCELLED', 'a slow start does not take them');
rollback to dead;

select is(r.done, 2::bigint, 'they can be asked for by reason')
from rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}', '{"slow_start": false}') r;
rollback to dead;
select is(r.warnings[1], '1 of the tasks that you picked was cancelled on purpose, and will run', 'a preview names those among picked ones')
from rdq.preview_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('_1'), pg_temp.id('_3')])) r;
select is(r.done, 2::bigint, 'or by id')
from rdq.start_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('_1'), pg_temp.id('_3')]), '{"slow_start": false}') r;
rollback to dead;

select rdq.pause_queue('q');
select rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}');
select is(r.warnings, '{}', 'an unfinished redrive is not said to take them')
from rdq.preview_run('purge', '{"queue": "q", "dead_reason": "CANCELLED"}') r;
select rdq.resume_queue('q');
select rdq.tick() from generate_series(1, 2);
select is(pg_temp.dead(), '_1 CANCELLED, _2 CANCELLED', 'its later steps leave them too');
select is(array[r.state, r.done::text, r.skipped::text], '{DONE,3,0}', 'and ends') from rdq.runs r;
rollback to dead;

-- In a strict lane, the first is skipped, the second cancelled, and the third waits.
select rdq.alter_queue('r', '{"lane_order": "strict"}');
select pg_temp.put('a', 3, 'r');
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select rdq.skip(pg_temp.id('a1')), rdq.cancel(pg_temp.id('a2'));
select r.warnings from rdq.preview_run('redrive', '{"queue": "r"}', '{"to_queue": "q"}') r \gset
select alike(:'warnings'::text, '%1 was skipped, or passed by its strict lane%', 'a preview names skipped tasks');
select alike(:'warnings'::text, '%1 of the cancelled tasks holds up a strict lane%', 'and cancelled ones that hold up a lane');
select is(r.done, 1::bigint, 'the redrive of a lane leaves a cancelled task')
from rdq.start_run('redrive', '{"queue": "r", "lane": "a"}', '{"out_of_order": true, "slow_start": false}') r;

select * from finish();
rollback;
