begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(11);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 100);
select * from rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 2, "slow_start": false}') \gset
select is(:'done'::text, '21', 'what is due within ten seconds is sent');
select rdq.pause_queue('q');
select pg_temp.pass('10 minutes');
select is(t.redriven, 0::bigint, 'while the queue is paused nothing is') from rdq.tick() t;
select is(s.state, 'RUNNING', 'it goes on') from rdq.run_status(:'run_id') s;
select rdq.resume_queue('q');
select from rdq.claim('{q}', 'tester', 100, '1 day');
select is(t.redriven, 21::bigint, 'when it is resumed, at its pace') from rdq.tick() t;

select rdq.pause_queue('q');
select * from rdq.start_run('redrive', '{"queue": "q"}') \gset
select is(array[:'state', :'done'], '{RUNNING,0}', 'one that begins meanwhile waits too');
select rdq.pause_run(:'run_id');
select rdq.cancel_run(:'run_id');
select rdq.resume_queue('q');
select * from rdq.start_run('redrive', '{"queue": "q"}') \gset
select is(:'done'::text, '10', 'in an open queue its first ten are sent at once');

-- A tick carries on one of those that run, by chance.
select rdq.cancel_run(r.run_id) from rdq.runs r where r.state = 'RUNNING';
select rdq.create_queue('r');
select rdq.purge(d.task_id) from rdq.dead d;
select pg_temp.write_dead('q', 3);
select pg_temp.write_dead('r', 12);
select pg_temp.write_dead('q', 3);
select rdq.pause_queue('r');
select * from rdq.start_run('redrive', '{"since": "-infinity"}', '{"slow_start": false}') \gset
select is(array[:'state', :'matched', :'done'], '{RUNNING,18,6}', 'one of many queues passes the paused one');
select rdq.resume_queue('r');
select is(t.redriven, 12::bigint, 'and returns to it when it is resumed') from rdq.tick() t;
select rdq.pause_queue('r');
select rdq.cancel(d.task_id) from rdq.due d where d.queue = 'r';
select * from rdq.start_run('redrive', '{"dead_reason": "CANCELLED"}') \gset
select is(array[:'state', :'done'], '{RUNNING,0}', 'where all are in a paused queue a slow start waits as well');
select rdq.resume_queue('r');
select rdq.tick();
select is(array[s.done, s.max_out], '{10,10}', 'it is not left out') from rdq.run_status(:'run_id') s;

select rdq.cancel_run(:'run_id');
select rdq.cancel(d.task_id) from rdq.due d;
select rdq.purge(d.task_id) from rdq.dead d;
select rdq.submit('q', 'h', 'late'::text, give_up_at => '2000-01-01');
select rdq.tick();
select pg_temp.write_dead('r', 12);
select rdq.pause_queue('r');
select * from rdq.start_run('redrive', '{"since": "-infinity"}') \gset
select rdq.resume_queue('r');
select rdq.tick();
select is(s.done, 10::bigint, 'nor where one that cannot be sent comes before them') from rdq.run_status(:'run_id') s;

select * from finish();
rollback;
