begin isolation level read committed;
\ir ../../helpers/recovery.psql
select plan(15);

create function pg_temp.change(name text) returns uuid
return rdq.submit('q', 'h', name, dedupe_key => 'k');

create function pg_temp.waiting() returns text
return (select string_agg(rdq.payload_text(task_id), ' ' order by due_at, task_id) from rdq.due where queue = 'q');

select from rdq.alter_queue('q', '{"dedupe_while": "waiting"}');
savepoint empty;
select pg_temp.down(), pg_temp.change('old') as old, pg_temp.work(), clock.skip('1 second') \gset
savepoint one;
select pg_temp.change('new') as new, pg_temp.work(), clock.skip('1 second') \gset
select pg_temp.change('last'), pg_temp.work(), pg_temp.up(), rdq.set_checkpoint(:'old', '60');
savepoint three;
select from rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.waiting(), 'old new', 'a run sends the letters of a key up to the first without a checkpoint');
select is(count(*), 1::bigint, 'and they take turns') from rdq.claim('{q}', 'w', 9);

rollback to three;
select from rdq.redrive(:'old');
select lives_ok(format('select rdq.redrive(%L)', :'new'), 'a live task with a checkpoint keeps no newer letter dead');
select jsonb_build_array(rdq.envelope(:'old'), rdq.envelope(:'new')) as exported \gset
select from rdq.erase_many(array[:'old', :'new']::uuid[]);
select lives_ok(format('select rdq.import_tasks(%L, true)', :'exported'), 'and both can be imported');

rollback to three;
select rdq.set_checkpoint(:'new', '30');
select rdq.redrive(:'new');
select throws_ok(format('select rdq.redrive(%L)', :'old'), 'RD008', null, 'an older payload still must not undo it');

rollback to three;
select rdq.redrive(:'old');
select rdq.snooze(task_id, claim_token, '1 day') from rdq.claim('{q}', 'w');
select is(pg_temp.live('10 minutes', 3), 1, 'recovery sends the last change beside it');

rollback to three;
select from rdq.alter_queue('q', '{"dedupe_while": "live"}');
select from rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.waiting(), 'old', 'under "live", the others stay dead, as beside a running task');

rollback to one;
select pg_temp.up(), pg_temp.tick(), clock.skip('10 minutes'), pg_temp.tick();
select is(s.status, 'PENDING', 'a recovered letter snoozes')
from rdq.claim('{q}', 'w') c, rdq.snooze(c.task_id, c.claim_token, '1 hour') s;
savepoint snoozing;
select from rdq.withdraw('q', 'k');
select is(reason, 'CANCELLED', 'a withdrawal finds it by its key') from rdq.dead where task_id = :'old';
rollback to snoozing;
select isnt(pg_temp.change('new'), :'old', 'a change gets its own budget, and not what is left of one extra attempt');
select is(pg_temp.live('40 minutes', 3), 1, 'and the older payload does not follow it');

rollback to one;
select pg_temp.up(), rdq.submit('q', 'h', 'new', dedupe_key => 'k', give_up_at => clock_timestamp() + '1 minute');
select rdq.snooze(task_id, claim_token, '1 hour') from rdq.claim('{q}', 'w');
select is(pg_temp.live('10 minutes', 2), 1, 'a task that snoozes past its deadline supersedes no letter');

rollback to empty;
select rdq.submit(
  'q', 'h', 'late', dedupe_key => 'k', error => '{"class": "SNOOZED"}',
  run_at => clock_timestamp() + '1 day', give_up_at => clock_timestamp() + '1 hour'
) as late \gset
select isnt(pg_temp.change('new'), :'late', 'no change joins a call that has snoozed past its deadline');
select is(pg_temp.live('40 minutes', 2), 1, 'so the change runs');
select is(reason, 'DEADLINE', 'and the call is a dead letter') from rdq.dead where task_id = :'late';

select * from finish();
rollback;
