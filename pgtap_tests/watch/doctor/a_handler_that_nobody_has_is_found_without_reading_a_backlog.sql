begin;
select plan(2);

select rdq.create_queue('q');
select rdq.submit('q', 'unknown', 'x');
select rdq.release(array[c.task_id], array[c.claim_token]) from rdq.claim('{q}', 'tester') c;
select rdq.release(array[c.task_id], array[c.claim_token]) from rdq.claim('{q}', 'tester') c;
select count(*) from rdq.submit_many('q', array_fill('fresh'::text, array[5000]), array_fill('x'::text, array[5000]));
update rdq.due set due_at = due_at - interval '1 hour' where not has_history;

select pg_stat_get_xact_tuples_fetched('rdq.due_by_time'::regclass) as before \gset
select is(count(*), 1::bigint, 'it is found behind the backlog') from rdq._doctor_unroutable(null);
select cmp_ok(
  pg_stat_get_xact_tuples_fetched('rdq.due_by_time'::regclass) - :before, '<=', 2000::bigint, 'of which the doctor reads only the beginning');

select * from finish();
rollback;
