begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(13);

create function pg_temp.counts(id uuid) returns text
language sql
return (select format('%s: %s succeeded, %s died, %s undecided', r.state, r.succeeded, r.died, r.undecided) from rdq.runs r where r.run_id = id);

-- Lets those of a1 to a30 come back that were presumed, and have not come back yet.
create function pg_temp.come_back(most integer) returns void
language sql
as $$
  select pg_temp.take('late' || s.n, pg_temp.marker('a' || s.n, 2), int4send(s.n))
  from (select n from generate_series(1, 30) n where pg_temp.story('a' || n) = 'FAILED KeyError, SUCCEEDED' order by n limit most) s
$$;

select pg_temp.take('a' || n, pg_temp.ago('1 day'), int4send(n)) from generate_series(1, 30) n;
select r.run_id as id from rdq.start_run('redrive', '{"queue": "billing"}') r \gset
select pg_temp.send(), pg_temp.pass('6 minutes'), pg_temp.settle();
select pg_temp.come_back(1);
select is(pg_temp.counts(:'id'), 'RUNNING: 9 succeeded, 1 died, 0 undecided', 'a success is taken back before any step has counted it');
select pg_temp.take('twin', pg_temp.marker('a1', 2), 'other');
select is(pg_temp.counts(:'id'), 'RUNNING: 9 succeeded, 1 died, 0 undecided', 'once');
select pg_temp.come_back(5);
select rdq.tick();
select is(s.state_reason, '6 of 10 tried tasks failed again: KeyError, the same cause', 'late failures halt the redrive') from rdq.run_status(:'id') s;
select is(s.still_dead, 6::bigint, 'and their letters are its own') from rdq.run_status(:'id') s;

select rdq.resume_run(:'id');
select pg_temp.come_back(4);
select rdq.tick();
select is(pg_temp.counts(:'id'), 'RUNNING: 0 succeeded, 4 died, 6 undecided', 'those of an earlier round do not count against a resume');
select is(rdq._status(pg_temp.id('late1')), 'PENDING', 'which sends the late letters again');
select pg_temp.send(), pg_temp.pass('6 minutes'), pg_temp.settle(), rdq.tick() from generate_series(1, 4);
select is(pg_temp.counts(:'id'), 'DONE: 26 succeeded, 4 died, 0 undecided', 'each message counts once');

select pg_temp.come_back(1);
select is(pg_temp.counts(:'id'), 'DONE: 25 succeeded, 5 died, 0 undecided', 'a redrive that has ended is corrected too');
select rdq.settle_task(pg_temp.id('a30'), false);
select is(pg_temp.counts(:'id'), 'DONE: 24 succeeded, 6 died, 0 undecided', 'also by an operator''s word');
select is((s.still_dead, 'send_again' = any (s.controls))::text, '(6,t)', 'and offers to send them again') from rdq.run_status(:'id') s;
select is_empty('select from rdq.retraction', 'nothing is left to count');

select pg_temp.take('b', pg_temp.ago('1 day') || '{"content_type": "application/json"}', '{"n": 1}');
select r.run_id as id from rdq.start_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('b')]), '{"patch": {"n": 2}}') r \gset
select pg_temp.send(), pg_temp.pass('6 minutes'), pg_temp.settle(), rdq.tick();
select is(pg_temp.take('b2', pg_temp.marker('b', 2), t.payload), 'late DEAD', 'an edited message comes back') from rdq.task t where t.id = pg_temp.id('b');
select is(r.reverted, 0::bigint, 'and a revert does not claim to undo an edit that its new task never had') from rdq.revert_run(:'id') r;

select * from finish();
rollback;
