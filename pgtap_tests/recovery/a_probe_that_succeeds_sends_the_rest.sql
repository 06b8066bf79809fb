begin isolation level read committed;
\ir ../helpers/recovery.psql
select plan(14);

select pg_temp.down(), pg_temp.lose('a', 60);
select matches(r.summary, '^recovering; next probe in 1[0-8] seconds; keeps trying until .* UTC$', 'the first rest is short')
from rdq.recoveries() r;
select is(pg_temp.live('10 seconds'), 0, 'nothing is sent before its end');
select is(pg_temp.live('10 seconds'), 1, 'and then one task');
select is(array_agg(pg_temp.live(s.step::interval)), '{0,1,0,1,0,1,0,1,0,1}', 'rests double up to five minutes')
from unnest('{30s,10s,70s,10s,140s,15s,230s,90s,230s,90s}'::text[]) s (step);
select ok(avg(r.rest) between '295s' and '305s' and max(r.rest) <= '315s' and min(r.rest) < '260s', 'full rests vary around five minutes')
from (select rdq._rest('5 minutes', 9) as rest from generate_series(1, 1000)) r;
select is(count(*), 0::bigint, 'a resting recovery is no redrive') from rdq.runs;
select ok(rdq.is_idle('{q}'), 'and keeps no worker from being idle');
select is(count(distinct a.task_id), 6::bigint, 'each probe was another task') from rdq.attempt a where a.extra = 'probe';

select pg_temp.up(), pg_temp.pass('6 minutes'), pg_temp.tick(), pg_temp.work(), pg_temp.tick();
select is(format('%s %s %s', s.actor, s.done, s.options), 'recovery 10 {"recovery": true, "slow_start": true}', 'a good answer begins a slow start')
from rdq.runs r, rdq.run_status(r.run_id) s;
select is(r.summary, 'recovering; 1 of 60 delivered', 'which people see') from rdq.recoveries() r;
select is(pg_temp.live(), 59, 'it sends each task once');
select is(pg_temp.letters() || '/' || pg_temp.recovering(), '0/', 'and the recovery ends');
select is(pg_temp.said('cause_over'), 'a is back: 60 of 60 delivered.', 'with one message');
select is(array_agg(a.action || ' ' || a.affected order by a.id), '{"start_recovery 1","finish_recovery 60"}', 'and two rows of the audit')
from rdq.audit a where a.actor = 'recovery';

select * from finish();
rollback;
