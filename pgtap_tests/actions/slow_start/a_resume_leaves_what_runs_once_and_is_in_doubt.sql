begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
select plan(4);

select rdq.alter_queue('q', '{"ambiguous_attempts": 1}'), pg_temp.die(12);
select pg_temp.start_slowly() as id \gset
select pg_temp.work(7, 'Timeout'), pg_temp.work(3, 'KeyError', 'PERMANENT');
select alike(pg_temp.ticked(:'id'), 'HALTED%', 'it halts');
select rdq.resume_run(:'id');
select pg_temp.ticked(:'id') from generate_series(1, 2);
select is(pg_temp.work(100, null), 5::bigint, 'a resume sends the two others, and the three that were refused');
select pg_temp.ticked(:'id');
select is((state, done, succeeded, died, undecided)::text, '(DONE,12,5,7,0)', 'each counts once')
from rdq.run_status(:'id');
select is(count(*), 7::bigint, 'those in doubt stay dead') from rdq.dead where reason = 'AMBIGUOUS' and life = 1;

select * from finish();
rollback;
