begin;
\ir ../../helpers/dead_events.psql
select plan(9);

-- Redrives all letters, lets one attempt fail with a 503, and returns the run.
create function pg_temp.mistake() returns uuid
language plpgsql
as $$
declare
  id constant uuid := (select r.run_id from rdq.start_run('redrive', '{"queue": "q"}') r);
begin
  perform pg_temp.down(503), pg_temp.work();
  return id;
end
$$;

select rdq.alter_queue('q', '{"max_attempts": 5, "backoff_base": "1 minute", "jitter": 0}');
savepoint empty;
select pg_temp.down(422), pg_temp.order_fails() as id \gset
savepoint announced;
select is((rdq.revert_run(pg_temp.mistake())).reverted, 1::bigint, 'a revert takes back a task that has failed again');
select is(pg_temp.calls_after_return(), 0, 'after its event, recovery leaves it alone');
select is(pg_temp.refunds_after('4 days'), 'PERMANENT', 'and it has no second event');

rollback to announced;
select pg_temp.mistake(), rdq.cancel(:'id');
select is(pg_temp.calls_after_return(), 0, 'nor does recovery take it after a cancel');

rollback to announced;
-- As the last release leaves a letter that it has announced.
delete from rdq.dead_event;
select rdq.revert_run(pg_temp.mistake());
select is(pg_temp.refunds_after('4 days'), 'PERMANENT', 'a letter of the last release has no second event either');

rollback to empty;
select rdq.alter_queue('q', '{"on_dead": null}');
select rdq.alter_queue('q', '{"max_attempts": 1}'), pg_temp.down(504), pg_temp.order_fails();
select rdq.alter_queue('q', '{"max_attempts": 5, "ambiguous_attempts": 1}');
select rdq.revert_run(pg_temp.mistake());
select is((select d.reason from rdq.dead d where d.queue = 'q'), 'AMBIGUOUS', 'a letter in doubt stays in doubt');
select is(pg_temp.calls_after_return(), 0, 'so a task that runs once is not repeated');
select rdq.revert_run(pg_temp.mistake());
select is(pg_temp.calls_after_return(), 0, 'nor after a second revert');

rollback to empty;
select rdq.alter_queue('q', '{"max_attempts": 1}'), pg_temp.order_fails(), rdq.alter_queue('q', '{"max_attempts": 5}');
select rdq.revert_run(pg_temp.mistake());
select is(pg_temp.calls_after_return() || pg_temp.refunds_after('4 days'), '1', 'a held letter is still recovered');

select * from finish();
rollback;
