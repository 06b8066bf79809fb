begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(13);

select pg_temp.put('_', 4), rdq.submit('q', 'h', 'fragile', max_attempts => 1), pg_temp.put('_', 2);
select is(pg_temp.ahead(1), '_1', 'the oldest task comes first');
select is(pg_temp.ahead(), '_2 _3 _4', 'a claim stops at the first task that may not wait');
select pg_temp.stored() as before \gset
select is(pg_temp.ahead(), '', 'the next gets nothing');
select is(pg_temp.stored(), :'before', 'and changes nothing');
select is(pg_temp.start(1), 'fragile', 'that task has kept its place');
select is(pg_temp.ahead(), '_6 _7', 'then the others follow');

select pg_temp.put('_', 3), rdq.submit('r', 'h', 'fragile', max_attempts => 1);
select is(pg_temp.ahead(queues => '{q,r}'), '', 'the tasks of one queue do not starve another');
select is(pg_temp.start(1, 'r'), 'fragile', 'whose task starts');

select rdq.submit('r', 'h', 'sturdy'), rdq.submit('r', 'h', 'fragile', max_attempts => 1);
select set_eq(
  $$ select string_to_table(pg_temp.ahead(queues => '{q,r}'), ' ') $$, '{_8,sturdy}'::text[],
  'all queues stop at the round in which one of them has such a task'
);

select rdq.submit('q', 'h', 'lost') as lost \gset
select rdq.submit('q', 'h', 'behind');
delete from rdq.task where id = :'lost';
select is(pg_temp.ahead(), '_9 _10', 'it also stops at a task that was deleted by hand');
select is(pg_temp.start(1), 'behind', 'which rdq.claim clears away');

select rdq.submit('q', 'h', 'later', run_at => now() + '1 hour', max_attempts => 1), rdq.submit('q', 'h', 'now');
select is(pg_temp.ahead(), 'now', 'a task that is not due holds up nothing');
select is_empty('select task_id from rdq.due intersect select task_id from rdq.lease', 'no task has a ticket and a lease');

select * from finish();
rollback;
