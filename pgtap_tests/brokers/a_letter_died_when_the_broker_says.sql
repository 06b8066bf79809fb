begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(13);

create function pg_temp.age(name text) returns interval
language sql
return (select date_trunc('hour', make_interval(secs => extract(epoch from clock_timestamp() - d.dead_at)::float8)) from rdq.dead d where d.task_id = pg_temp.id(name));
select rdq.create_queue('events');
select rdq.alter_queue('billing', '{"on_dead": {"queue": "events", "handler": "dead"}, "on_event": {"queue": "events", "handler": "news"}}');
create temporary view told as select t.headers ->> 'rdq.event' as kind from rdq.task t where t.queue = 'events';

select pg_temp.take(array(select pg_temp.letter('old' || n, pg_temp.ago(n * interval '3 hours')) from generate_series(1, 3) n));
select is(pg_temp.age('old2'), '6 hours', 'a letter keeps its time');
select is((g.count, g.growing)::text, '(3,f)', 'so a backlog is no growing cause') from rdq.dlq_groups('{"queue": "billing"}') g;
select is(array_remove(t.counts, 0::bigint), '{1,1,1}', 'and each death counts in its own hour')
from rdq.dead_letter_trends('{"queue": "billing"}') t;
select rdq.tick();
select is(string_agg(kind, ' ' order by kind), 'dead dead dead new_cause', 'deaths and new causes are told') from told;
select rdq.note_cause('billing', (select min(d.fingerprint) from rdq.dead d), 'RESOLVED');
select pg_temp.take('before', pg_temp.ago('1 hour'));
select rdq.tick();
select is(count(*), 1::bigint, 'a failure from before the fix is no news') from told where kind <> 'dead';
select pg_temp.take(array[pg_temp.letter('early', pg_temp.ago('2 hours')), pg_temp.letter('future', pg_temp.ago('-9000 years'::interval / 2))]);
select rdq.tick();
select is(count(*), 1::bigint, 'one from after it is') from told where kind = 'cause_returned';
select is(pg_temp.age('future'), '0', 'the future is now');
select pg_temp.take('unknown', '{"failed_at": -1}'), pg_temp.take('ancient', '{"failed_at": 1}');
select is(pg_temp.age('unknown'), '0', 'and so is an unknown time');
select is(d.dead_at, to_timestamp(1), 'the far past stays') from rdq.dead d where d.task_id = pg_temp.id('ancient');
select is(t.problems, null, 'and a tick copes with it') from rdq.tick() t;

select rdq.alter_queue('billing', '{"keep_dead": "10 hours"}');
select pg_temp.take('kept', pg_temp.ago('1 year'));
select rdq.tick();
select is(pg_temp.age('kept'), '5 hours', 'retention leaves an old letter for half of keep_dead');
select ok(h.finished_at < now() - interval '300 days', 'its history has the true time') from rdq.history(pg_temp.id('kept')) h;

select r.run_id from rdq.start_run('redrive', '{"queue": "billing"}', '{"per_second": 0.001, "slow_start": false}') r \gset
select pg_temp.take('during redrive', pg_temp.ago('1 hour'));
select rdq.alter_run(:'run_id', null);
select rdq.tick();
select is(array_agg(d.task_id), array[pg_temp.id('during redrive')], 'a redrive does not take what it has not counted') from rdq.dead d;

select * from finish();
rollback;
