begin;
\ir ../../helpers/events.psql
select plan(4);

select rdq.alter_queue('q', '{
  "on_dead": {"queue": "q", "handler": "dead"}, "on_event": {"queue": "q", "handler": "chat"},
  "lane_by": "handler", "breaker": {"sample": 1}, "max_attempts": 1
}');
select pg_temp.die();
select rdq.tick();
select rdq.fail(c.task_id, c.claim_token, 'Down', error_class => 'TRANSIENT') from rdq.claim('{q}', 'w', 9) c;
select rdq.tick();

select is(count(*), 3::bigint, 'the task and its two events have died') from rdq.dead;
select is(pg_temp.breaker('chat'), 'OPEN 1', 'and the breaker of the events has opened');
select is(pg_temp.told('dead') || ', ' || pg_temp.told(), 'dead E, new_cause E', 'none of that is an event');

select rdq.redrive(e.id) from event e;
select rdq.cancel(e.id) from event e;
select is(count(*), 2::bigint, 'nor is a death after a redrive') from event;

select * from finish();
rollback;
