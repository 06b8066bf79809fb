begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(12);

savepoint empty;
select pg_temp.lose('m', 100);
select cmp_ok(pg_temp.live(120, fails => '.'), '<=', 28, 'two hours cost a probe every five minutes');
select is(array_agg(distinct reason::text), '{DEAD_LETTERED}', 'and leave the letters as they were') from rdq.dead;
select pg_temp.live(15);
select matches(summary, 'of 100 sent back, and none returned; it waits for its window', 'a run says what it knows') from rdq.recoveries();
select pg_temp.live(30);
select is(pg_temp.handled(), '100, 0 twice', 'all are handled once');
select is(array_agg(body order by place), array_agg(body order by substr(body, 2)::integer), 'in their order, after the probe')
from (select * from got where not has_failed order by place offset 1) g;
select matches(pg_temp.chat(), '100 of 100 sent back, and none returned', 'a consumer may have swallowed them');
select doesnt_match(pg_temp.chat(), 'deliver', 'so the chat claims no more');
rollback to empty;

select pg_temp.lose('bad', 120), pg_temp.lose('m', 200), rdq.tick();
-- Probes are drawn by lot. Here they are lucky.
update rdq.recovery_task m set lot = -1 from rdq.task t where t.id = m.task_id and t.payload like 'm%';
select pg_temp.live(60, fails => 'bad');
select is(pg_temp.handled(), '200, 0 twice', 'older hopeless letters of the same cause do not halt run after run');
rollback to empty;

select pg_temp.lose('m', 20);
select is(pg_temp.live(30, locator => '{"awaits": "orders to be empty once"}'), 1, 'a probe that is never seen to be read stays alone');
select matches(summary, 'a probe is under way; it waits for orders to be empty once', 'and says why') from rdq.recoveries();
rollback to empty;

select pg_temp.lose('m', 20), rdq.tick(), rdq.alter_queue('billing', '{"ladder": ["1 day"]}');
select rdq.start_run('redrive', '{"queue": "billing"}'), pg_temp.live(10, fails => '.');
select is(state, 'HALTED', 'a person has redriven too early') from rdq.runs;
select pg_temp.live(60);
select is(pg_temp.handled(), '20, 0 twice', 'which does not hold back recovery');

select * from finish();
rollback;
