begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(11);

select rdq.create_queue('q'), rdq.create_queue('r'), pg_temp.write_dead('r', 3), pg_temp.write_dead('q', 1010);
select pg_temp.create_role('operator', '{q}'), pg_temp.create_role('worker', '{r}');
select is(pg_temp.as_role('rdq_test_operator',
  $$ select (state, done) from rdq.start_run('purge', '{"handler": "h"}', '{"seen_count": 1010}') $$),
  '(RUNNING,1000)', 'the call deletes the first batch');
select pg_temp.write_dead('q', 5);
select alike(r.warnings[1], '10 also belong to purge %', 'the dry run of a redrive warns of it')
from rdq.preview_run('redrive', '{"queue": "q"}') r;
select is(p.warnings, '{}', 'one of other dead letters does not') from rdq.preview_run('purge', '{"queue": "r"}') p;
select is(pg_temp.as_role('rdq_test_worker', 'select purged from rdq.tick()'), '0', 'a worker of other queues leaves it alone');
select is(s.demand::integer, 1, 'it keeps a runner from being scaled away') from rdq.recent_queue_stats() s where s.queue = 'q';
select is(t.purged, 4::bigint, 'a tick deletes a limited batch') from rdq.tick(4) t;

select run_id from rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 0.001, "slow_start": false}') \gset
select alike(p.warnings[1], '10 more are left out, because an unfinished redrive %', 'the dry run of a purge warns of a redrive')
from rdq.preview_run('purge', '{"queue": "q"}') p;
select rdq.cancel_run(:'run_id');
select rdq.start_run('cancel', '{"queue": "q"}');
select rdq.tick() from generate_series(1, 2);
select is((p.state, p.matched, p.done)::text, '(DONE,1010,1009)', 'it ends without the one that was redriven and died again')
from rdq.runs p where p.verb = 'purge';
select is(array_agg(s.dead order by s.queue), '{6,3}', 'later deaths and other queues stay') from rdq.queue_stats s;
select is(sum(a.affected), 1009::numeric, 'the audit counts every deletion') from rdq.audit_log('q', action => 'purge_batch') a;

select pg_temp.write_dead('r', 1000);
select rdq.cancel_run(p.run_id) from rdq.start_run('purge', '{"queue": "r"}') p;
select is(t.purged, 0::bigint, 'a cancelled purge deletes no more') from rdq.tick() t;

select * from finish();
rollback;
