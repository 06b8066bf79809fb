begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(5);

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select rdq.submit('q', 'h', 'a1', lane => 'a', run_at => now() + interval '1 hour'), pg_temp.put('a');
select is(pg_temp.start(), '', 'it waits for the run_at of its head');
select is(pg_temp.minutes(rdq.next_due_at('{q}')), 60, 'workers are told until when');
select pg_temp.pass('1 hour'), pg_temp.fail(pg_temp.start());
select is(pg_temp.start(), '', 'it waits for a retry');
select pg_temp.pass('1 day'), pg_temp.start(lease => '1 minute'), pg_temp.pass('2 minutes');
select is(pg_temp.start(), '', 'also after an expired lease');
select pg_temp.pass('1 day');
select rdq.release(array[task_id], array[claim_token]) from pg_temp.claim_one('q');
select is(pg_temp.drain(), 'a1, a2', 'a released head is still the first');

select * from finish();
rollback;
