begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(8);

select rdq.create_queue('q', '{"ambiguous_attempts": 1}'), rdq.submit('q', 'h', 'x');
select * from pg_temp.claim_one('q') \gset
create function pg_temp.doubted() returns text
language sql
return (
  select substring(p.warnings::text from '(\d+) (?:is|are) in doubt') from rdq.preview_run('redrive', '{"queue": "q"}') p
);
savepoint running;

select rdq.release(array[:'task_id'::uuid], array[:'claim_token'::uuid], 'shutdown', has_begun => true);
select is(pg_temp.doubted(), '1', 'a shutdown');
select rdq.revert_run(r.run_id) from rdq.start_run('redrive', '{"queue": "q"}') r;
select is(pg_temp.doubted(), '1', 'also after a redrive that was reverted');

rollback to running;
select pg_temp.pass('61 seconds'), rdq.reclaim(spare => '0');
select is(pg_temp.doubted(), '1', 'a crash');

rollback to running;
select rdq.submit('q', 'h', 'x', error => '{"type": "ConnectError", "chains": [[{"unsent": true}]]}');
select is(pg_temp.doubted(), '1', 'a failure to connect');

rollback to running;
select rdq.alter_queue('q', '{"ambiguous_attempts": 2, "max_attempts": 2}'), rdq.fail(:'task_id', :'claim_token', 'Timeout');
select pg_temp.pass('1 hour');
select rdq.fail(c.task_id, c.claim_token, 'Down', error_class => 'TRANSIENT') from pg_temp.claim_one('q') c;
select is(pg_temp.doubted(), '1', 'a timeout before a transient error');

rollback to running;
select is(status, 'DEAD', 'a 429')
from rdq.fail(:'task_id', :'claim_token', 'ApiError', 'Error code: 429');
select is(pg_temp.doubted(), null, 'leaves no doubt');

rollback to running;
select rdq.fail(:'task_id', :'claim_token', 'Timeout');
select pg_temp.write_dead('q', 10001);
select isnt(pg_temp.doubted(), null, 'one letter in doubt is found among more than a sample takes');

select * from finish();
rollback;
