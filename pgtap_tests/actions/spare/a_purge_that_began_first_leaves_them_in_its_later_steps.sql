begin;
\ir ../../helpers/runs.psql
select plan(11);

create function pg_temp.account(run_id uuid) returns text
language sql
return (select concat_ws(' ', s.state, s.matched, s.done, s.remaining, s.skipped_why) from rdq.run_status(run_id) s);

select pg_temp.bury('junk', 5), pg_temp.bury('good', 30), pg_temp.bury('fine', 12);
savepoint dead;
select run_id as purge from rdq.start_run('purge', '{"queue": "q"}', max_tasks => 2) \gset
select alike(p.warnings::text, '%30 also belong to purge %: it will leave them to this redrive%', 'a preview says who gets them')
from rdq.preview_run('redrive', '{"queue": "q", "lane": "good"}') p;
select pg_temp.run('redrive', '{"queue": "q", "lane": "good"}') as redrive \gset
select is(rdq.advance_run(:'purge', 1), 1::bigint, 'the purge goes on');
select is(pg_temp.account(:'purge'), 'RUNNING 47 3 24 {"redriving": 20}', 'without what the redrive has yet to send');
select pg_temp.run('redrive', '{"queue": "q", "lane": "fine"}') as second, rdq.advance_run(:'purge') \gset
select is(pg_temp.account(:'purge'), 'DONE 47 5 0 {"changed": 20, "redriving": 22}', 'it heeds a second one too');
select is(count(*), 22::bigint, 'its list of tasks says so') from rdq.run_tasks(:'purge') t where t.fate = 'redriving';
select is(count(*), 47::bigint, 'and has no others') from rdq.run_tasks(:'purge');
select pg_temp.worked(:'redrive', 4);
select is(sum(r.succeeded), 42::numeric, 'both send all') from rdq.runs r;

rollback to dead;
select run_id as archive from rdq.start_run('archive', '{"queue": "q"}', max_tasks => 2) \gset
select rdq.pause_run(:'archive'), pg_temp.run('redrive', '{"queue": "q", "lane": "good"}');
select pg_temp.fail(pg_temp.start(), 'PERMANENT');
select rdq.resume_run(:'archive');
select rdq.tick();
select is(pg_temp.account(:'archive'), 'DONE 47 17 0 {"redriving": 30}', 'an archive does the same in a tick');

rollback to dead;
select run_id as listed from rdq.start_run('purge', task_ids => array(select task_id from rdq.dead), max_tasks => 2) \gset
select alike(p.warnings::text, '%whichever comes first%', 'a purge of ids yields to nobody')
from rdq.preview_run('redrive', '{"queue": "q", "lane": "good"}') p;
select pg_temp.run('redrive', '{"queue": "q", "lane": "good"}'), rdq.advance_run(:'listed');
select is(pg_temp.account(:'listed'), 'DONE 47 37 0 {"changed": 10}', 'and takes all that is still dead');

rollback to dead;
select pg_temp.run('redrive', '{"queue": "q", "lane": "good"}');
update rdq.run set is_recovery = true;
select is(p.left_out, '{}', 'a person outranks recovery') from rdq.preview_run('archive', '{"queue": "q"}') p;

select * from finish();
rollback;
