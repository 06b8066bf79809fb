begin;
\ir ../../helpers/withdraw.psql
select plan(19);

-- Replaces a running task and ends its attempt. Returns the letters, what starts afterwards, and the number of events.
create function pg_temp.play(ending text, settings jsonb default '{}') returns text
language plpgsql
as $$
declare
  result text;
begin
  perform rdq.alter_queue('q', settings), pg_temp.remind('old', lane => 'a');
  perform pg_temp.start(lease => '1 minute'), pg_temp.withdraw(), pg_temp.remind('new', lane => 'a');
  case ending
    when 'release' then perform rdq.release(array[l.task_id], array[l.claim_token]) from rdq.lease l;
    when 'crash' then perform pg_temp.pass('2 minutes'), rdq.reclaim();
    when 'success' then perform pg_temp.report('old');
    else perform pg_temp.fail('old', ending);
  end case;
  result := pg_temp.dead();
  perform rdq.start_run('redrive', '{"queue": "q"}');
  result := result || '; ' || pg_temp.started();
  result := result || '; ' || (select count(*) from event);
  raise no_data_found;
exception when no_data_found then
  return result;
end
$$;

select rdq.alter_queue('q', '{"max_attempts": 5}');
select is(pg_temp.play(c.ending, c.settings::jsonb), 'old CANCELLED; new; 0', c.ending || ' under ' || c.settings)
from (
  values ('TRANSIENT', '{}'), ('PERMANENT', '{}'), ('AMBIGUOUS', '{}'), ('release', '{}'), ('crash', '{}'),
    ('crash', '{"vanish_limit": 1}'), ('TRANSIENT', '{"max_attempts": 1}'), ('TRANSIENT', '{"give_up_after": "1 hour"}'),
    ('TRANSIENT', '{"dedupe_while": "waiting", "recover": false}'), ('TRANSIENT', '{"lane_order": "strict"}'),
    ('TRANSIENT', '{"ambiguous_attempts": 1}')
) c (ending, settings);
select is(pg_temp.play('success'), '; new; 0', 'a success stands');

select pg_temp.remind('old') as id \gset
savepoint waiting;
select pg_temp.start(), pg_temp.withdraw();
savepoint running;
select pg_temp.pass('2 days'), rdq.purge_audit('1 day');
select is(f.dead_reason, 'CANCELLED', 'the worker is told, also after the audit was purged')
from rdq.lease l, rdq.fail(l.task_id, l.claim_token, 'E', error_class => 'TRANSIENT') f;
select throws_ok(format('select rdq.retry_now(%L)', :'id'), 'RD004', null, 'there is no retry to bring forward');

rollback to running;
delete from rdq.withdrawal;
select pg_temp.fail('old');
select is(pg_temp.dead(), 'old CANCELLED', 'the row that 0.6.0 has left in the audit counts as a mark');

rollback to running;
select pg_temp.report('old'), pg_temp.tick();
select is_empty('select from rdq.withdrawal where life is null', 'ticks do not come back to a success');
select rdq.purge(:'id');
select is_empty('table rdq.withdrawal', 'whose mark goes with it');

rollback to waiting;
select pg_temp.down(503), pg_temp.work(), pg_temp.probe(), pg_temp.start(), pg_temp.withdraw(), pg_temp.fail('old');
select is(pg_temp.dead(), 'old CANCELLED', 'a retrying task does not return to its backoff after a probe');

rollback to waiting;
select rdq.alter_queue('q', '{"max_attempts": 1}'), pg_temp.down(503), pg_temp.work(), pg_temp.probe();
select pg_temp.start(), pg_temp.withdraw(), pg_temp.fail('old', 'PERMANENT');
select is(pg_temp.dead() || '; ' || pg_temp.told('dead'), 'old CANCELLED; ', 'nor does a letter die anew');

select * from finish();
rollback;
