begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue('q'), rdq.create_queue('r'), pg_temp.write_dead('r', 3), rdq.pause_queue('r');
select * from rdq.redrive_where(handler => 'h', canary => 2) \gset
select is(array[:'state', :'sent'], '{RUNNING,0}', 'where all are in a paused queue the canary waits as well');
select rdq.resume_queue('r');
select rdq.tick();
select is(array[s.sent::text, s.canary_out::text], '{2,true}', 'it is not left out') from rdq.redrive_status(:'redrive_id') s;

select rdq.cancel_redrive(:'redrive_id');
select rdq.cancel(d.task_id) from rdq.due d;
select rdq.purge(d.task_id) from rdq.dead d;
select rdq.submit('q', 'h', 'late'::text, give_up_at => '2000-01-01');
select rdq.tick();
select pg_temp.write_dead('r', 3);
select rdq.pause_queue('r');
select * from rdq.redrive_where(since => '-infinity', canary => 2) \gset
select rdq.resume_queue('r');
select rdq.tick();
select is(s.sent, 2::bigint, 'nor where one that cannot be sent comes before them') from rdq.redrive_status(:'redrive_id') s;

select * from finish();
rollback;
