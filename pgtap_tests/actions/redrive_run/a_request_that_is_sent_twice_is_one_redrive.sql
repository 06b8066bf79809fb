begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(5);

select rdq.create_queue('q'), pg_temp.write_dead('q', 3), pg_temp.create_role('operator');
select * from rdq.start_run('redrive', '{"queue": "q", "until": "2999-01-01Z"}', '{"request_id": "once", "slow_start": false}') \gset
select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{q}', 'tester', 10) c;
set local timezone = 'Asia/Tokyo';
select pg_temp.stored() \gset

select is(r.run_id, :'run_id', 'it is the same redrive, in any time zone')
from rdq.start_run('redrive', '{"queue": "q", "until": "2999-01-01Z"}', '{"request_id": "once", "slow_start": false}') r;
select is(pg_temp.stored(), :'stored', 'and what has died again is not sent again');
select throws_ok($$ select rdq.start_run('redrive', '{"queue": "q"}', '{"request_id": "once", "slow_start": false}') $$, 'RD011', null,
  'another filter is refused');
select throws_ok($$ select rdq.start_run('redrive', '{"queue": "q"}', '{"request_id": "", "slow_start": false}') $$, 'RD002', null,
  'so is an empty id');
select is(pg_temp.as_role('rdq_test_operator',
  $$ select done from rdq.start_run('redrive', '{"queue": "q"}', '{"request_id": "once", "slow_start": false}') $$),
  '3', 'each role has its own requests');

select * from finish();
rollback;
