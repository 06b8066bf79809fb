begin;
\ir ../../helpers/recovery.psql
select plan(3);

create temporary view standing as
select s.* from rdq.cause_standing(jsonb_build_object('queue', 'q', 'fingerprint', rdq.fingerprint('h', 'KeyError', null))) s;

-- More letters than a look reads, and no lane whose attempts would show the probe.
select pg_temp.down(more => '{"type": "KeyError", "class": null}'), pg_temp.lose('_', 30), pg_temp.write_dead('q', 500);
select pg_temp.live('5 minutes');
select is(s.finding, 'task_failed', 'a probe has failed') from standing s;
select pg_temp.live('5 minutes', version => 'v2');
select is(s.finding, 'fix_failed', 'and one meets the bug under a new version') from standing s;
select pg_temp.up(), pg_temp.live('5 minutes', version => 'v3');
select is((s.finding, s.dead_letters)::text, '(task_succeeded,0)', 'the right fix') from standing s;

select * from finish();
rollback;
