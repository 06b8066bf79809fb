begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(5);

select rdq.create_queue('q', '{"keep_dead": "30 days"}'), rdq.create_queue('for-ever');
select pg_temp.write_dead('q', 3), pg_temp.write_dead('for-ever', 1);
select pg_temp.pass('29 days');
select pg_temp.write_dead('q', 1);
select rdq.start_run('archive', '{"handler": "h"}');
select is(t.purged::bigint, 0::bigint, 'nothing goes before its time') from rdq.tick() t;

select pg_temp.pass('2 days');
select is(t.purged::bigint, 2::bigint, 'a tick deletes at most its limit') from rdq.tick(2) t;
select is(count(*), 0::bigint, 'and restores none of the others') from rdq.dead;
select is(t.purged::bigint, 1::bigint, 'the next one deletes the rest') from rdq.tick() t;
select is(
  array[(select count(*) from rdq.archived), (select count(*) from rdq.task), (select count(*) from rdq.attempt)], '{2,2,2}',
  'the younger one stays, and that of a queue without keep_dead');

select * from finish();
rollback;
