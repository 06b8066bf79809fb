begin;
\ir ../../helpers/withdraw.psql
select plan(34);

-- Each case is played with a lane of each kind, and with none.
create function pg_temp.play(lane text, settings jsonb) returns setof text
language plpgsql
as $$
declare
  state text;
  answer text;
  started text;
  events bigint;
begin
  foreach state in array '{dead, sent, running its extra attempt, running its last attempt, retrying early, not withdrawn}'::text[] loop
    begin
      perform rdq.alter_queue('q', settings || jsonb_build_object('max_attempts', case state when 'retrying early' then 5 else 1 end));
      perform pg_temp.down(503), pg_temp.remind('old', lane => lane);
      perform pg_temp.work() where state <> 'running its last attempt';
      perform pg_temp.probe() where state in ('sent', 'running its extra attempt', 'retrying early');
      if state like 'running%' then
        assert pg_temp.start() = 'old';
      elsif state in ('sent', 'retrying early') then
        assert exists (select from rdq._extra(pg_temp.id('old'), 0));
      end if;
      answer := case when state <> 'not withdrawn' then pg_temp.withdraw() end;
      assert state not like 'running%' or answer = '(0,1)';
      assert state not in ('sent', 'retrying early') or answer = '(1,0)';
      perform pg_temp.report('old', '{"type": "http.503", "class": "TRANSIENT"}') where state like 'running%';
      events := (select count(*) from event e where e.handler = 'dead');
      perform pg_temp.remind('next', 'l', lane);
      started := pg_temp.started();
      assert (select count(*) from event e where e.handler = 'dead' and e.body ->> 'task_id' = pg_temp.id('old')::text) = events;
      raise no_data_found;
    exception when no_data_found then
      return next case state
        when 'not withdrawn' then matches(started, 'old', format('%s: recovery sends a letter that was %s', settings, state))
        else is(started, 'next', format('%s: only the next task starts after one that was %s', settings, state))
      end;
    end;
  end loop;
end
$$;

select pg_temp.play(null, '{}');
select pg_temp.play('a', '{"lane_order": "free"}');
select pg_temp.play('a', '{"lane_order": "strict", "lane_on_dead": "block"}');
select pg_temp.play('a', '{"lane_order": "strict", "lane_on_dead": "park"}');

select pg_temp.down(503), pg_temp.remind('old'), pg_temp.remind('other', 'l'), pg_temp.work(), pg_temp.tick();
savepoint dead;
select is(pg_temp.withdraw(), '(0,0)', 'a letter that blocks no lane is not counted');
select is(pg_temp.dead(), 'old CANCELLED, other EXHAUSTED', 'but is cancelled');
select is((select (filter, affected)::text from rdq.audit where action = 'withdraw'), '("{""dedupe_key"": ""k""}",0)', 'the audit has it');
select bag_eq('select task_id from rdq.recovering_tasks', array[pg_temp.id('other')], 'nobody is told that it is still tried');
select alike(p.warnings::text, '%1 was cancelled on purpose and is left out%', 'a redrive is warned') from rdq.preview_run('redrive', '{"queue": "q"}') p;
savepoint withdrawn;
select is(pg_temp.started(), 'other', 'the letters of other keys are sent');
rollback to withdrawn;
select pg_temp.remind('new'), pg_temp.work();
select is(pg_temp.dead(), 'new EXHAUSTED, old CANCELLED, other EXHAUSTED', 'the replacement dies in the same outage');
select matches(pg_temp.started(), '^(new other|other new)$', 'and is sent');
rollback to withdrawn;
select rdq.redrive(pg_temp.id('old'));
select pg_temp.work();
select matches(pg_temp.started(), 'old', 'so is a letter that a person has redriven since');
rollback to dead;
select rdq.withdraw('r', 'k');
select matches(pg_temp.started(), 'old', 'and one whose key was withdrawn in another queue');

select * from finish();
rollback;
