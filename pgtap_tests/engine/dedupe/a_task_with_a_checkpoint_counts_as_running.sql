begin;
\ir ../../helpers/recovery.psql
select plan(12);

create function pg_temp.change(name text) returns uuid
return rdq.submit('q', 'h', name, dedupe_key => 'k');

-- Lets the next task save a checkpoint, or clear it, and end its attempt. One that lives on is due in an hour.
create function pg_temp.attempt(checkpoint jsonb, ending text) returns void
language plpgsql
as $$
declare
  c constant record := pg_temp.claim_one('q');
begin
  perform rdq.save_checkpoint(c.task_id, c.claim_token, checkpoint);
  case ending
    when 'snooze' then perform rdq.snooze(c.task_id, c.claim_token, '1 hour');
    when 'release' then perform rdq.release(array[c.task_id], array[c.claim_token], delay => '1 hour');
    when 'die' then perform rdq.fail(c.task_id, c.claim_token, 'Down', error_class => 'TRANSIENT');
    when 'succeed' then perform rdq.complete(c.task_id, c.claim_token);
  end case;
end
$$;

select from rdq.alter_queue('q', '{"dedupe_while": "waiting"}');
savepoint without_task;
select pg_temp.change('old') as old \gset
select pg_temp.attempt(null, 'snooze');
select is(pg_temp.change('new'), :'old', 'a change joins a task that snoozes');
select from rdq.withdraw('q', 'k');
select is(pg_temp.status_of(:'old'), 'DEAD', 'which has run, so a withdrawal keeps it');

-- A new task, because a withdrawal that is rolled back leaves its xmax on the key, which a submit takes for an ending.
rollback to without_task;
select pg_temp.change('old') as old \gset
savepoint waiting;
select pg_temp.attempt('60', 'release');
savepoint saved;
select from rdq.alter_queue('q', '{"dedupe_while": "live"}');
select is(pg_temp.change('new'), :'old', 'under "live", a change joins a task with a checkpoint');
rollback to saved;
select pg_temp.change('new') as new \gset
select isnt(:'new'::uuid, :'old', 'under "waiting", it gets a task of its own');
select is(pg_temp.change('last'), :'new', 'which the next change joins');
select pg_temp.pass('10 minutes');
savepoint two;
select pg_temp.attempt('1', 'snooze');
select ok(pg_temp.change('last') not in (:'old', :'new'), 'until that has a checkpoint too');

rollback to two;
select pg_temp.attempt(null, 'snooze'), pg_temp.pass('55 minutes'), pg_temp.attempt('61', 'die');
select pg_temp.pass('10 minutes');
savepoint afresh;
select pg_temp.attempt(null, 'succeed');
select ok(rdq._is_superseded(:'old'), 'a task that starts afresh after a death supersedes the letter');
rollback to afresh;
update rdq.attempt set detail = '{"snoozes": 1000}' where task_id = :'new';
select pg_temp.attempt(null, 'snooze');
select ok(rdq._is_superseded(:'old'), 'also if it dies of a snooze, which may have had an effect');

rollback to two;
select pg_temp.attempt('1', 'release'), pg_temp.pass('55 minutes'), pg_temp.attempt('61', 'die');
select pg_temp.pass('10 minutes');
savepoint resuming;
select pg_temp.attempt('2', 'succeed');
select ok(not rdq._is_superseded(:'old'), 'one that resumes does not');
rollback to resuming;
select pg_temp.attempt(null, 'succeed');
select ok(not rdq._is_superseded(:'old'), 'even if it clears its checkpoint at the end');
select from rdq.redrive(:'old');
select isnt(pg_temp.change('last'), :'old', 'a redriven letter with a checkpoint takes no change');

rollback to waiting;
select pg_temp.attempt(null, 'die'), pg_temp.change('new'), pg_temp.attempt('1', 'snooze'), pg_temp.pass('61 minutes');
select pg_temp.attempt('2', 'succeed');
select ok(rdq._is_superseded(:'old'), 'a task that resumes supersedes what died before its first attempt');

select * from finish();
rollback;
