begin;
\ir ../../helpers/dead_events.psql
select plan(3);

select rdq.alter_queue('q', '{"max_attempts": 5}');
savepoint empty;
select rdq.submit('q', 'h', 'x', error => '{"class": "CANCELLED"}');
select is(pg_temp.refunds(), '', 'a cancelled call has no event');
select rdq.submit('q', 'h', 'x', error => '{"class": "CANCELLED"}', max_attempts => 1);
select is(pg_temp.refunds(), 'CANCELLED', 'unless it has only one attempt');

rollback to empty;
select count(*) from rdq.submit_many('q', '[
  {"handler": "h", "payload": 1, "error": {"type": "rdq.CallCancelled"}},
  {"handler": "h", "payload": 2, "error": {"type": "rdq.CallCancelled"}, "max_attempts": 1},
  {"handler": "h", "payload": 3, "error": {"type": "rdq.CallCancelled"}, "max_attempts": 2}
]'::jsonb);
select is(pg_temp.refunds(), 'CANCELLED', 'in a batch, each is judged by its own');

select * from finish();
rollback;
