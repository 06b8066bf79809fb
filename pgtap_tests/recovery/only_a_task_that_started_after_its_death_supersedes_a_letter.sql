begin;
\ir ../helpers/recovery.psql
select plan(19);

create function pg_temp.change(name text, lane text default null, give_up_in interval default null) returns uuid
language sql
return rdq.submit('q', 'h', name, dedupe_key => 'k', lane => lane, give_up_at => clock_timestamp() + give_up_in);

-- Ends the outage, and returns the payloads that the partner then accepts, in their order.
create function pg_temp.delivered() returns text
language plpgsql
as $$
declare
  earlier constant uuid[] := array(select a.task_id from rdq.attempt a where a.outcome = 'SUCCEEDED');
begin
  perform pg_temp.up(), pg_temp.live('6 minutes', 4);
  return (
    select coalesce(string_agg(convert_from(t.payload, 'UTF8'), ' ' order by a.started_at), '')
    from rdq.attempt a join rdq.task t on t.id = a.task_id
    where a.outcome = 'SUCCEEDED' and a.queue = 'q' and a.task_id <> all (earlier)
  );
end
$$;

savepoint empty;
select rdq.alter_queue('q', '{"dedupe_while": "waiting", "max_attempts": 2, "ladder": ["1 minute"]}'), pg_temp.change('old');
select pg_temp.change('new'), rdq.fail(c.task_id, c.claim_token, 'Down', error_class => 'TRANSIENT') from rdq.claim('{q}', 'w') c;
savepoint overtaken;
select pg_temp.work();
select is(pg_temp.change('last'), pg_temp.id('old'), 'a change joins a retry that a newer task has overtaken');
select pg_temp.down(503), pg_temp.live('2 minutes');
select is(pg_temp.delivered(), 'old', 'and arrives after the outage in which that died');
rollback to overtaken;
select pg_temp.down(422), pg_temp.work(), pg_temp.change('last'), pg_temp.down(503), pg_temp.live('2 minutes');
select is(pg_temp.delivered(), 'old', 'also if the newer task was rejected');
rollback to overtaken;
select pg_temp.work(), pg_temp.change('last'), pg_temp.down(503), pg_temp.live('2 minutes');
update rdq.key_end e set at = a.finished_at from rdq.attempt a where a.started_at = e.at;
select is(pg_temp.delivered(), 'old', 'or if 0.5.0 has recorded its end');

rollback to empty;
select pg_temp.down(503), pg_temp.change('old'), pg_temp.work(), pg_temp.tick();
savepoint dead;
select pg_temp.change('new'), pg_temp.work();
select is(pg_temp.delivered(), 'new', 'of two letters, the one that started after the other''s death is sent');
rollback to dead;
select rdq.submit('q', 'h', 'new', dedupe_key => 'k', error => '{"type": "Down", "class": "PERMANENT"}');
select is(pg_temp.delivered(), 'old', 'a submitted failure that takes no key supersedes nothing');
rollback to dead;
select pg_temp.down(422), pg_temp.change('new'), pg_temp.work();
select is(pg_temp.delivered(), '', 'an older payload does not follow one that was rejected');
rollback to dead;
select pg_temp.change('new', give_up_in => '1 minute'), pg_temp.pass('2 minutes'), pg_temp.tick();
select is(pg_temp.delivered(), 'old', 'a task that never started supersedes nothing');
rollback to dead;
select rdq.alter_queue('q', '{"max_attempts": 2}'), pg_temp.change('new', give_up_in => '1 minute'), pg_temp.work();
select is(pg_temp.delivered(), 'old', 'nor does one that the outage kept from meeting its deadline');

rollback to dead;
select r.run_id from rdq.start_run('redrive', '{"queue": "q"}') r \gset
select pg_temp.pass('6 minutes'), pg_temp.tick();
select is(pg_temp.recovering(), '', 'recovery leaves a letter that a run has sent');
select rdq.revert_run(:'run_id');
select is(pg_temp.delivered(), 'old', 'and takes it again after a revert');

rollback to dead;
select pg_temp.up(), pg_temp.change('new'), pg_temp.work(), pg_temp.down(503);
savepoint superseded;
select rdq.redrive(pg_temp.id('old'));
select is(pg_temp.change('last'), pg_temp.id('old'), 'a change joins a superseded letter that a person has redriven');
select pg_temp.work();
select is(pg_temp.delivered(), 'old', 'and arrives although that dies again');
rollback to superseded;
select r.run_id from rdq.start_run('redrive', '{"queue": "q"}') r \gset
savepoint sent;
select is(pg_temp.letters(), 0::bigint, 'a run sends a superseded letter');
select rdq.revert_run(:'run_id');
select is(pg_temp.delivered(), '', 'a reverted letter is still superseded');
rollback to sent;
select pg_temp.change('last'), pg_temp.change('repeat');
select rdq.revert_run(:'run_id');
select is(pg_temp.delivered(), 'last', 'changes after the redrive share a task that the revert leaves');
rollback to sent;
select rdq.alter_queue('q', '{"recover": false, "dedupe_while": "waiting"}'), pg_temp.change('last');
select rdq.revert_run(:'run_id');
select is(pg_temp.delivered(), 'last', 'under "waiting" also without recovery');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.down(503), pg_temp.change('old', 'a'), pg_temp.work(), pg_temp.tick();
select r.run_id from rdq.start_run('redrive', '{"queue": "q"}') r \gset
select is(pg_temp.change('last', 'a'), pg_temp.id('old'), 'a change joins the redriven head of a strict lane');
select rdq.revert_run(:'run_id');
select is(pg_temp.delivered(), 'old', 'for which the lane waits after a revert');

select * from finish();
rollback;
