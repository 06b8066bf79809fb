begin isolation level read committed;
\ir ../../helpers/withdraw.psql
\ir ../../helpers/envelopes.psql
select plan(15);

select rdq.alter_queue('q', '{"recover": false}'), pg_temp.down(503);
select pg_temp.remind('monday') as id \gset
select pg_temp.work(), pg_temp.pass('400 days');
savepoint dead;

select pg_temp.withdraw(), pg_temp.remind('tuesday'), pg_temp.work();
select rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.started(), 'tuesday', 'a redrive of the queue sends the replacement of an old letter');
select is((select count(*) from rdq.history(:'id')), 1::bigint, 'the letter keeps its history');
savepoint withdrawn;
select rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}');
select is(pg_temp.started(), 'monday', 'a filter that names CANCELLED runs it');
rollback to withdrawn;
select rdq.start_run('redrive', jsonb_build_object('task_ids', array[:'id']));
select is(pg_temp.started(), 'monday', 'so does a filter with its id');
rollback to withdrawn;
select rdq.start_run('redrive', task_ids => array[:'id'::uuid]);
select is(pg_temp.started(), 'monday', 'and a list of ids');
rollback to withdrawn;
select rdq.redrive(:'id');
select pg_temp.down(503), pg_temp.work();
select rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.started(), 'monday', 'after which it is a task like any other');
rollback to withdrawn;
select rdq.erase_many(array[:'id'::uuid]);
select is_empty('table rdq.withdrawal', 'an erasure takes its mark');

rollback to dead;
select rdq.pause_queue('q');
select rdq.start_run('redrive', '{"queue": "q"}');
select rdq.start_run('redrive', jsonb_build_object('task_ids', array[:'id']));
select is(pg_temp.withdraw(), '(0,0)', 'runs have selected a letter, and not sent it');
select rdq.resume_queue('q');
select is(pg_temp.started(), '', 'they skip it, even one that has named its id');

rollback to dead;
select rdq.archive(:'id'), pg_temp.withdraw();
select is((select reason from rdq.archived), 'CANCELLED', 'an archived letter is cancelled in the archive');
select rdq.restore(:'id');
select rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.started(), '', 'and is not sent after a restore');

rollback to dead;
select pg_temp.imported(pg_temp.taken_out(:'id')), pg_temp.withdraw();
select is(pg_temp.dead(), 'monday CANCELLED', 'an imported letter is found');

rollback to dead;
select rdq.redrive(:'id', to_queue => 'r');
select pg_temp.start(queue => 'r'), pg_temp.fail('monday', 'PERMANENT');
select pg_temp.withdraw();
select is(pg_temp.dead(), 'monday PERMANENT', 'a moved letter no longer belongs to its old queue');
select rdq.withdraw('r', 'k');
select is(pg_temp.dead(), 'monday CANCELLED', 'but to its new one');

-- Letters of three long keys alternate in the order of their ids, and every other one is archived.
rollback to dead;
select string_agg(md5(n::text), '') as long from generate_series(1, 500) n \gset
select count(rdq.submit(
  'q', 'h', n::text, task_id => md5(n::text)::uuid, dedupe_key => :'long' || n % 3, error => '{"class": "PERMANENT"}'
)) from generate_series(1, 60) n;
select count(rdq.archive(md5(n::text)::uuid)) from generate_series(1, 60, 2) n;
select pg_temp.withdraw(:'long' || 1);
select bag_eq(
  $$ select task_id from rdq.tasks where dead_reason = 'CANCELLED' $$,
  'select md5(n::text)::uuid from generate_series(1, 60, 3) n', 'all letters of a long key are found, and no others'
);

select * from finish();
rollback;
