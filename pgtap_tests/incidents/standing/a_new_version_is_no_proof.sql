begin;
\ir ../../helpers/standing.psql
select plan(11);

create function pg_temp.deploy(versions text) returns void
language sql
as $$
  delete from rdq.runner;
  insert into rdq.runner (runner, host, version, code_version, concurrency, in_flight, unreported, started_at, seen_at)
  select v, 'host', '1', v, 1, 0, 0, clock_timestamp(), clock_timestamp() + interval '1 hour' from string_to_table(versions, ' ') v;
$$;

select pg_temp.succeed('a'), pg_temp.die(lane => 'a'), pg_temp.die(lane => 'b'), pg_temp.deploy('v1 v2');
select is(s.summary, 'not known: v2 runs, but the old code is still on 1 runner', 'a deployment has begun') from standing s where s.lane = 'a';
select pg_temp.deploy('v2');
select is(pg_temp.stands('a'), 'UNKNOWN version_untried', 'it has ended');
select pg_temp.die(1, 'Other', version => 'v2', lane => 'c');
select is(pg_temp.stands('a'), 'UNKNOWN version_fails', 'the new version has only failed');
select pg_temp.succeed('c', 'v2');
select is(pg_temp.stands('a'), 'UNKNOWN version_unproven', 'it works in another lane');
select pg_temp.succeed('a', 'v2'), pg_temp.succeed('b', 'v2');
select is(pg_temp.stands('a'), 'UNKNOWN version_works', 'it works where the old one did');
select is(pg_temp.stands('b'), 'OVER lane_works', 'and where that never did');
select pg_temp.deploy('v1 v2');
select is(pg_temp.stands('b'), 'UNKNOWN old_code_runs', 'which is no end beside old code');
select pg_temp.deploy('v2'), pg_temp.die(version => 'v2', lane => 'a');
select is((s.finding, s.failed_versions)::text, '(still_failing,"{v1,v2}")', 'the new version has the cause') from standing s where s.lane = 'a';
select rdq.start_run('purge', '{"queue": "q"}');
select pg_temp.rows_are($$ select lane, standing, finding, lanes from standing $$, $$ values (null, 'UNKNOWN', 'gone', 0) $$, 'a purge is no repair');

select pg_temp.die(1, 'F', 'sync tenant ' || t || ': connection refused', lane => 'one') from string_to_table('alder birch cedar elm fir', ' ') t;
select pg_temp.succeed('one');
select pg_temp.rows_are(
  $$ select s.finding, s.dead_letters from rdq.causes c, rdq.cause_standing(jsonb_build_object('queue', 'q', 'cause', c.cause)) s $$,
  $$ values ('lane_works', 5) $$, 'a folded cause is judged as one');

insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, error_class, error_type, started_at, finished_at, extra)
select d.task_id, 2, 0, 'q', 'FAILED', 'TRANSIENT', 'Other', now(), now(), 'probe' from rdq.dead d limit 1;
select is(c.dead, 5::bigint, 'and stays one if a probe fails in another way') from rdq.causes c;

select * from finish();
rollback;
