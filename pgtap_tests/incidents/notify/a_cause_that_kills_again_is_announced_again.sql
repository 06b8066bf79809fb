begin;
\ir ../../helpers/events.psql
select plan(10);

select pg_temp.die(2, lane => 'a');
select is(pg_temp.hear(), $$New cause: a task of 'h' died in queue 'q', lane 'a' (PERMANENT). 'E'$$, 'the first death');
select pg_temp.die(lane => 'a'), pg_temp.die(2, lane => 'b');
select is(pg_temp.hear(), $$A cause has spread: a task of 'h' died in queue 'q', lane 'b' (PERMANENT). 'E'$$, 'another lane');

select count(*) from rdq.dead d, rdq.redrive(d.task_id);
select pg_temp.hear();
select count(*) from rdq.claim('{q}', 'w', 9) c, rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT');
select is(pg_temp.hear('2 hours'), '', 'redriven tasks that die as before are no news');

select count(*) from rdq.dead d, rdq.redrive(d.task_id);
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'w', 99) c;
select pg_temp.die(lane => 'a');
select alike(pg_temp.hear('2 hours'), $$A cause is back: a task of 'h' died in queue 'q', lane 'a' (PERMANENT). 'E' | %$$, 'after a repair');
select rdq.archive(d.task_id, 'later') from rdq.dead d;
select pg_temp.die(lane => 'a');
select alike(pg_temp.hear('2 hours'), 'A cause is back: %', 'after an archive');
select rdq.start_run('purge', '{"queue": "q"}');
select pg_temp.die(lane => 'a');
select alike(pg_temp.hear('2 hours'), 'A cause is back: %', 'after a purge');

select pg_temp.stumble(1, 'F'), rdq.submit('q', 'h', 'x');
select rdq.cancel(d.task_id) from rdq.due d where d.queue = 'q';
select is(pg_temp.hear(), '', 'a cancel is no cause');
select pg_temp.die(error_type => 'F');
select alike(pg_temp.hear(), 'New cause: %''F''', 'and does not make one known');

-- As an earlier version has left them.
delete from rdq.incident_record;
select pg_temp.die(lane => 'a'), pg_temp.die(error_type => 'F');
select is(pg_temp.hear(), '', 'causes that had dead letters before an upgrade are not announced anew');
insert into rdq.outbox (queue, setting, key, event) values ('q', 'on_event', 'q/0123456789abcdef', '{"kind": "new_cause", "text": "old"}');
select is(pg_temp.hear(), 'old', 'and an event that waited is sent');

select * from finish();
rollback;
