begin isolation level read committed;
\ir ../helpers/recovery.psql
select plan(4);

savepoint empty;
select rdq.submit('q', 'h', '1', run_at => now() + '3 hours', error => '{"type": "http.502", "class": "TRANSIENT"}');
select is(pg_temp.live('30 minutes', 5), 0, 'a submitted failure waits');
select is(pg_temp.live('1 hour', 3), 1, 'and is sent afterwards');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}'), pg_temp.down();
select rdq.submit('q', 'h', '1', lane => 'a');
select now() + '30 days' as later \gset
select rdq.submit('q', 'h', '2', lane => 'a', run_at => :'later');
select pg_temp.live(), pg_temp.up();
select is(pg_temp.live('1 hour', 2), 1, 'a head is delivered');
select is((select due_at from rdq.due where queue = 'q'), :'later', 'and the letter behind it keeps its time');

select * from finish();
rollback;
