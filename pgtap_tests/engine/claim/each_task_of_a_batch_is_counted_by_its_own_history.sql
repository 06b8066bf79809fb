begin;
select plan(2);
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/attempts.psql

select rdq.create_queue('q', '{"ambiguous_attempts": 8}');
select rdq.submit('q', 'twice', 'x');
select pg_temp.fail_one('q'), pg_temp.pass('1 hour');
select pg_temp.fail_one('q');
select rdq.submit('q', 'released', 'x');
select rdq.release(array[c.task_id], array[c.claim_token], delay => '1 minute') from pg_temp.claim_one('q') c;
select rdq.submit('q', 'new', 'x'), rdq.submit('q', 'handed-over', 'x', error => '{"type": "Down"}');
select pg_temp.pass('1 hour');
select rdq.submit('q', 'newest', 'x');

create temporary table claimed as select * from rdq.claim('{q}', 'tester', 10);
select bag_eq(
  'select handler, attempt_no, attempt_count from claimed',
  $$ values ('new', 1, 1), ('twice', 3, 3), ('released', 2, 1), ('handed-over', 2, 1), ('newest', 1, 1) $$,
  'first attempts and retries come in one claim'
);
select count(*) from rdq.report(
  array(select task_id from claimed), array(select claim_token from claimed), array(select '{"type": "Down"}'::jsonb from claimed)
);
select bag_eq(
  'select c.task_id, max(h.attempt_no) from claimed c, rdq.history(c.task_id) h group by 1',
  'select task_id, attempt_no from claimed',
  'and their failures are recorded under these numbers'
);

select * from finish();
rollback;
