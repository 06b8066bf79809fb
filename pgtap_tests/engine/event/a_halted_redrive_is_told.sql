begin;
\ir ../../helpers/events.psql
select plan(3);

create function pg_temp.halt(queue text) returns void
language plpgsql
as $$
begin
  perform rdq.start_run('redrive', jsonb_strip_nulls(jsonb_build_object('queue', queue, 'handler', 'h')));
  perform rdq.tick();
  perform rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{q}', 'w', 10) c;
  perform rdq.tick(), rdq.tick();
end
$$;

select pg_temp.die(12), pg_temp.halt('q');
select is(pg_temp.told(), 'new_cause E, redrive_halted', 'once');
select is(
  e.body - '{at,url}'::text[],
  jsonb_build_object(
    'kind', 'redrive_halted', 'queue', 'q', 'redrive_id', r.run_id, 'reason', r.state_reason,
    'text', E'A redrive in queue `q` has halted.\n`' || r.state_reason || '`'),
  'with its id and the reason')
from event e, rdq.run r
where e.body ->> 'kind' = 'redrive_halted';

select rdq.cancel_run(r.run_id) from rdq.run r;
select rdq.create_queue('other', '{"on_event": {"queue": "r", "handler": "other"}}');
select pg_temp.halt(null);
select is(
  pg_temp.told() || pg_temp.told('other'), 'new_cause E, redrive_halted, redrive_halted',
  'one of all queues is told only where its tasks failed');

select * from finish();
rollback;
