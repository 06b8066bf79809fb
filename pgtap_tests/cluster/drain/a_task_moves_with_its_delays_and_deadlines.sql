begin isolation level read committed;
\ir ../../helpers/recovery.psql
select plan(9);

create function pg_temp.move() returns void
language plpgsql
as $$
declare
  envelopes constant jsonb := rdq._take_out(array(select id from rdq.task where queue = 'q'));
begin
  -- The new node knows nothing of them.
  delete from rdq.recovery_task;
  delete from rdq.incident_record;
  perform rdq._receive(envelopes);
end
$$;

savepoint empty;
select pg_temp.down(), pg_temp.lose('a'), pg_temp.up();
select task_id as id from rdq.dead \gset
savepoint dead;
select clock.skip('1 minute'), pg_temp.tick();
select rdq.snooze(task_id, claim_token, '3 hours') from rdq.claim('{q}', 'w');
select pg_temp.move();
select is(array[pg_temp.live('1 hour', 2), pg_temp.live('1 hour', 3)], '{0,1}', 'an extra attempt keeps its snooze');

rollback to dead;
select pg_temp.down(), rdq.redrive(:'id', give_up_at => clock_timestamp() + '1 minute'), pg_temp.work(), pg_temp.move();
select is(pg_temp.live('1 hour', 2), 0, 'the deadline of a redrive still binds recovery');

rollback to empty;
select rdq.submit('q', 'h', 'x');
select rdq.fail(task_id, claim_token, 'http.429', error_class => 'TRANSIENT', retry_after => '3 hours')
from rdq.claim('{q}', 'w');
select pg_temp.move();
select is(array[pg_temp.live('1 hour', 2), pg_temp.live('1 hour', 3)], '{0,1}', 'so does a Retry-After');

rollback to empty;
select pg_temp.down(403), pg_temp.lose('a');
update rdq.attempt set is_refusal = true;
select pg_temp.move();
select ok(is_refusal, 'a refusal stays one') from rdq.attempt where queue = 'q';

select task_id as id from rdq.dead \gset
savepoint held;
select is(rdq._take_out(array[:'id'::uuid]) #> '{0,envelope_version}', '1.3', 'an older node refuses a held event');
rollback to held;
delete from rdq.dead_event;
savepoint plain;
select rdq._take_out(array[:'id'::uuid]) as first_copy \gset
select is(:'first_copy'::jsonb #> '{0,envelope_version}', '1', 'a node of any release takes a plain task');
rollback to plain;
select rdq.set_checkpoint(:'id', '60');
select rdq._take_out(array[:'id'::uuid]) as second_copy \gset
select isnt(:'second_copy'::jsonb #> '{0,envelope_version}', '1', 'one that would drop a checkpoint refuses its task');
select rdq._receive(:'first_copy'), rdq._receive(:'second_copy');
select is((select checkpoint from rdq.checkpoint(:'id')), '60', 'it outlives the copy that a killed drain has left');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}'), pg_temp.down();
select rdq.submit('q', 'h', '1', lane => 'a', dedupe_key => 'k') as head, now() + '5 days' as deadline \gset
select rdq.submit('q', 'h', '2', lane => 'a') as parked \gset
select pg_temp.live();
select rdq.redrive(:'head');
select rdq.redrive(:'parked', give_up_at => :'deadline');
select pg_temp.live(), pg_temp.move();
select rdq.withdraw('q', 'k');
select is((select give_up_at from rdq.due where task_id = :'parked'), :'deadline', 'a parked task keeps its deadline');

select * from finish();
rollback;
