begin isolation level read committed;
\ir ../helpers/recovery.psql
select plan(4);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}'), pg_temp.down();
select rdq.submit('q', 'h', '1', lane => 'a', dedupe_key => 'k') as head \gset
select rdq.submit('q', 'h', '2', lane => 'a', give_up_at => now() + '1 hour') as parked \gset
savepoint submitted;

select rdq.cancel(:'head'), rdq.skip(:'head');
select s.next_attempt_at as due from rdq.claim('{q}', 'tester') c, rdq.snooze(c.task_id, c.claim_token, '30 min') s \gset
select rdq.redrive(:'head', out_of_order => true);
select pg_temp.live();
select rdq.withdraw('q', 'k');
select is((select due_at from rdq.due where task_id = :'parked'), :'due', 'to be parked and freed ends no snooze');

rollback to submitted;
select now() + '5 days' as deadline \gset
select pg_temp.live();
select rdq.redrive(:'head');
select rdq.redrive(:'parked', give_up_at => :'deadline');
select pg_temp.live();
savepoint parked_again;
select rdq.withdraw('q', 'k');
select is(
  (select give_up_at from rdq.due where task_id = :'parked'), :'deadline',
  'a withdrawal frees it with the deadline of its redrive'
);
rollback to parked_again;
select pg_temp.up();
select is(pg_temp.live('2 hours'), 2, 'so does recovery, after the deadline of its submit');
select rdq.purge(:'parked');
select is_empty('select from rdq.parked_deadline', 'the deadline is purged with its task');

select * from finish();
rollback;
