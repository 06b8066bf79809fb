begin;
\ir ../../helpers/withdraw.psql
\ir ../../helpers/envelopes.psql
select plan(13);

create function pg_temp.redrive(filter jsonb default '{}') returns uuid
language sql
return (select r.run_id from rdq.start_run('redrive', '{"queue": "q"}' || filter, '{"out_of_order": true}') r);

select rdq.alter_queue('q', '{"ambiguous_attempts": 1, "max_attempts": 5, "lane_order": "strict"}');
select pg_temp.remind('old', lane => 'a') as id \gset
select pg_temp.start(lease => '1 minute');
savepoint running;

select pg_temp.withdraw(), pg_temp.pass('2 minutes');
select rdq.reclaim();
select is(pg_temp.dead() || '; ' || pg_temp.told('dead'), 'old VANISHED; dead LEASE_EXPIRED', 'a crash is announced');

rollback to running;
select pg_temp.withdraw(), pg_temp.remind('new', lane => 'a');
select is(f.dead_reason, 'AMBIGUOUS', 'a failure that may have had its effect keeps its reason')
from rdq.lease l, rdq.fail(l.task_id, l.claim_token, 'Timeout', error_class => 'AMBIGUOUS') f;
select is(pg_temp.told('dead'), 'dead Timeout', 'and its event');
select is(pg_temp.started(), 'new', 'its lane goes on');

rollback to running;
select pg_temp.fail('old', 'AMBIGUOUS'), pg_temp.withdraw(), pg_temp.withdraw();
savepoint withdrawn;
select is(pg_temp.dead(), 'old AMBIGUOUS', 'a letter in doubt keeps its reason');
select is((select count(*) from rdq.audit where action = 'withdraw'), 1::bigint, 'and is withdrawn once');
select alike(p.warnings::text, '%1 was withdrawn and will be skipped%', 'a preview says so')
from rdq.preview_run('redrive', '{"queue": "q"}', '{"out_of_order": true}') p;
select pg_temp.redrive('{"dead_reason": "AMBIGUOUS"}') as run \gset
select is((select skipped_why from rdq.run_status(:'run')), '{"withdrawn": 1}', 'a filter skips it');
select pg_temp.remind('new', lane => 'a'), pg_temp.down(422), pg_temp.work();
select lives_ok($$ select rdq.start_run('redrive', '{"queue": "q"}') $$, 'it does not make a redrive out of order');
select is(pg_temp.started(), 'new', 'which sends its replacement');

rollback to withdrawn;
select pg_temp.imported(pg_temp.taken_out(:'id'));
select pg_temp.redrive();
select is(pg_temp.started(), '', 'it stays withdrawn through an export');
select pg_temp.redrive(jsonb_build_object('task_ids', array[:'id'])) as run \gset
savepoint sent;
select is(pg_temp.started(), 'old', 'its id runs it');
rollback to sent;
select rdq.revert_run(:'run');
select pg_temp.redrive();
select is(pg_temp.started(), '', 'after a revert it is withdrawn again');

select * from finish();
rollback;
