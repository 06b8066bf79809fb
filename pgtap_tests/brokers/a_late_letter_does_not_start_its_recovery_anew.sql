begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(8);

savepoint empty;
select pg_temp.lose('m', 200);
select pg_temp.live(40, fails => '.', takes => 10);
select cmp_ok(count(*), '>', 0::bigint, 'retries that outlast the window look like a success') from rdq.task where headers ? 'rdq_tries';
select is(delivered, 0::bigint, 'which is taken back') from rdq.recoveries();
select cmp_ok(pg_temp.live(60, fails => '.', takes => 10), '<=', 6, 'then the window is longer, and only probes go');
select pg_temp.live(120);
select is(pg_temp.handled(), '200, 0 twice', 'all heal');
select matches(pg_temp.chat(), ' 200 of 200 sent back', 'and each counts once');
rollback to empty;

select rdq.alter_queue('billing', '{"recover": {"within": "1 day"}}'), pg_temp.lose('m', 1);
select pg_temp.live(960, fails => '.', takes => 240, step => 120);
select cmp_ok(max(rdq._earlier_tries(headers)), '>=', 2, 'a message that is later than any window keeps its tries') from rdq.task;
select pg_temp.live(360, step => 120, fans_out => true);
select is(m.backoff::integer, (2 ^ rdq._earlier_tries(t.headers))::integer, 'its delay')
from rdq.recovery_task m join rdq.task t on t.id = m.task_id;
select is(pg_temp.live(360, step => 120), 0, 'and its "within"');

select * from finish();
rollback;
