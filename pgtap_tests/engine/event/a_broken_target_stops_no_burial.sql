begin isolation level read committed;
\ir ../../helpers/events.psql
select plan(12);

select rdq.drop_queue('r');
select is(
  pg_temp.doctor_says(), 'on_dead names queue "r", which does not exist; on_event names queue "r", which does not exist',
  'the doctor finds a dropped target before anything dies');
select pg_temp.die(2), pg_temp.die();
select rdq.tick();
select is(count(*), 3::bigint, 'tasks are buried all the same') from rdq.dead;
select results_eq(
  $$ select severity, finding collate "default" from rdq.doctor() where subject = 'q' and severity = 'error' $$,
  $$ values
    ('error', 'on_dead names queue "r", which does not exist; 3 events are kept until that is fixed'),
    ('error', 'on_event names queue "r", which does not exist; 1 event is kept until that is fixed') $$,
  'and the doctor counts their events');

select rdq.create_queue('r', '{"max_payload_bytes": 10}');
select pg_temp.die();
select rdq.tick();
select matches(
  pg_temp.doctor_says(), '^on_dead cannot submit to queue "r" [(]the payload has [0-9]+ bytes; queue "r" accepts at most 10[)]; 4 events',
  'it says why a target refuses');

select rdq.alter_queue('r', '{"max_payload_bytes": null}'), rdq.pause_queue('r');
select rdq.tick(max_tasks => 3);
select is(pg_temp.told('dead'), 'dead E, dead E, dead E', 'a tick submits as many as it may, also to a paused queue');
select rdq.tick();
select rdq.tick();
select is(pg_temp.told('dead') || ', ' || pg_temp.told(), 'dead E, dead E, dead E, dead E, new_cause E', 'in the end, each once');
select is(pg_temp.doctor_says(), '', 'and the doctor is content');

alter table rdq.task add constraint no_events check (queue <> 'r') not valid;
select pg_temp.die(error_type => 'F');
select rdq.tick();
select is(count(*), 5::bigint, 'no other error stops a burial') from rdq.dead;
select matches(pg_temp.doctor_says(), '^on_dead cannot submit.*; on_event cannot submit.*no_events', 'the doctor knows');

select rdq.alter_queue('q', '{"on_dead": null}');
select rdq.tick();
select is(array_agg(o.setting::text), '{on_event}', 'removing a setting discards its events') from rdq.outbox o where not o.sent;

select rdq.start_run('purge', '{"queue": "q"}');
select rdq.drop_queue('q');
select is_empty($$ select from rdq.outbox union all select from rdq.event_target
  union all select from rdq.incident_record union all select from rdq.incident_log $$, 'dropping the queue leaves nothing');
select is(a.before -> 'on_event' ->> 'handler', 'chat', 'but the audit') from rdq.audit a where a.action = 'drop_queue' and a.queue = 'q';

select * from finish();
rollback;
