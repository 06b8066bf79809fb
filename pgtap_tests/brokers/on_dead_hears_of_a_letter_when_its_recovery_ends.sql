begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(6);

select rdq.alter_queue('billing', '{"recover": {"within": "2 hours"}, "on_dead": {"queue": "r", "handler": "refund"}}');
create temporary view refund as select t.id from rdq.task t where t.handler = 'refund';
savepoint empty;

select pg_temp.lose('m', 2), pg_temp.live(180, step => 10);
select is(pg_temp.handled(), '2, 0 twice', 'recovery sends the letters back');
select is_empty('table refund', 'and their presumed success drops the events');

rollback to empty;
select pg_temp.lose('m', 1), pg_temp.live(100, fails => '.', takes => 20, step => 10);
select is_empty('table refund', 'a message that comes back, also late, has no event meanwhile');
select pg_temp.live(100, fails => '.', takes => 20, step => 10);
select is(count(*), 1::bigint, 'and one in the end') from refund;
select is(pg_temp.live(30, step => 10), 0, 'after which it is not sent');

rollback to empty;
select pg_temp.take('untraceable');
select is(count(*), 1::bigint, 'a letter that recovery leaves out has its event at once') from refund;

select * from finish();
rollback;
