begin;
\ir ../../helpers/withdraw.psql
select plan(14);

select rdq.alter_queue('q', '{"recover": false, "max_attempts": 5, "dedupe_while": "live"}');
select pg_temp.remind('old') as id \gset
select pg_temp.start();
savepoint running;

select is(pg_temp.remind('joins'), :'id', 'under "live", a submit joins a running task');
select is(pg_temp.withdraw(), '(0,1)', 'a withdrawal is too late for it');
select is(pg_temp.withdraw(), '(0,1)', 'and a repeat says so again');
select is((select array_agg(affected) from rdq.audit where action = 'withdraw'), '{0}', 'the audit has that once');
select isnt(pg_temp.remind('new'), :'id', 'the replacement is a task of its own');
select is(pg_temp.remind('newer'), pg_temp.id('new'), 'which later submits join');
select is(pg_temp.start(), '', 'it does not start beside the old one');
select pg_temp.report('old');
select is(pg_temp.started(), 'new', 'but afterwards');

rollback to running;
select pg_temp.withdraw(), pg_temp.fail('old');
savepoint failed;
select is(pg_temp.status_of(:'id'), 'DEAD', 'a task that was running is not retried if it fails');
select ok(rdq._is_withdrawn(:'id', null), 'it stays withdrawn for a submit that has just seen it running');
select isnt(pg_temp.remind('new'), :'id', 'and takes no new work');
select is(pg_temp.withdraw(), '(1,0)', 'another withdrawal takes only the replacement');
rollback to failed;
select rdq.alter_queue('q', '{"dedupe_while": "waiting"}');
select isnt(pg_temp.remind('new'), :'id', 'nor does it under "waiting"');

rollback to running;
select pg_temp.withdraw(), pg_temp.fail('old', 'PERMANENT');
select rdq.redrive(:'id');
select pg_temp.start();
select is(pg_temp.remind('new'), :'id', 'after a redrive it runs as any other task');

select * from finish();
rollback;
