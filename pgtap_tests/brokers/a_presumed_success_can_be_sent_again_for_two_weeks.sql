begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(6);

select pg_temp.out('a', 'a'), pg_temp.out('b', 'b'), pg_temp.pass('6 minutes'), pg_temp.settle(), pg_temp.pass('7 days');
select is(t.purged, 0::bigint, 'a week later it is still there') from rdq.tick() t;
select is(count(*), 0::bigint, 'as the doctor expects') from rdq.doctor() d where d.finding ~ 'retention';
select is(r.status, 'PENDING', 'and can be redriven') from rdq.redrive(pg_temp.id('a')) r;
select pg_temp.send(), pg_temp.pass('8 days'), pg_temp.settle();
select is(pg_temp.story('a'), 'FAILED KeyError, FAILED NotHandled, SUCCEEDED', 'as the same task');
select is(t.purged, 1::bigint, 'after two weeks the other is deleted') from rdq.tick() t;
select rdq.alter_queue('billing', '{"keep_succeeded": 0}');
select is(t.purged, 1::bigint, 'any setting but the default is obeyed') from rdq.tick() t;

select * from finish();
rollback;
