begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(3);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select array_agg(rdq.submit('q', 'h', 'x', lane => 'a')) as ids from generate_series(1, 15) \gset
select rdq.start_run('cancel', task_ids => (:'ids'::uuid[])[2:]), pg_temp.work(1, 'E', 'PERMANENT');
select run_id as id from rdq.start_run('redrive', task_ids => :'ids') \gset
select pg_temp.work(10, null), pg_temp.ticked(:'id') from generate_series(1, 17);
select is(s.state || s.succeeded, 'DONE15', 'although its head has died last') from rdq.run_status(:'id') s;

-- Tasks that have died together are selected in the order of their ids, which here is the reverse of the lane's.
select array_agg(rdq.submit('q', 'h', 'x', lane => 'a', task_id => lpad(n::text, 32, '0')::uuid)) as ids from generate_series(15, 1, -1) n \gset
select rdq.start_run('cancel', task_ids => :'ids');
select run_id as id from rdq.start_run('redrive', task_ids => (:'ids'::uuid[])[2:]) \gset
select is(pg_temp.ticked(:'id'), 'RUNNING', 'nine from the front have left room for a tenth');
select is(pg_temp.ticked(:'id'), 'HALTED: its tasks wait behind dead letters in strict lanes', 'without its head, it halts');

select * from finish();
rollback;
