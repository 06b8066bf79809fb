begin isolation level read committed;
\ir ../../helpers/lanes.psql
select plan(23);

create function pg_temp.change(name text, key text default 'k') returns text
language plpgsql
as $$
declare
  answer constant uuid := rdq.submit('q', 'h', name, dedupe_key => key);
begin
  return (select n.name from named n where n.id = answer);
end
$$;

select is(settings ->> 'dedupe_while', 'waiting', 'by default a key is held while its task waits') from rdq.queue_settings where queue = 'q';
select rdq.alter_queue('q', '{"dedupe_while": "live"}') from generate_series(1, 2);
select is(array_agg(concat(before ->> 'dedupe_while', ' ', after ->> 'dedupe_while')), '{waiting live}', 'the audit has the change once')
from rdq.audit where action = 'alter_queue';
select rdq.alter_queue('q', '{"dedupe_while": null}');
select rdq._adopt('queue', 'copy', null, settings || '{"queue": "copy"}') from rdq.queue_settings where queue = 'q';
select is(settings ->> 'dedupe_while', 'waiting', 'a new node of a cluster gets it') from rdq.queue_settings where queue = 'copy';

select pg_temp.change('a1');
select is(pg_temp.change('a2'), 'a1', 'a submit joins a task that waits');
select pg_temp.start();
select is(pg_temp.change('a3'), 'a3', 'but not one that runs');
select is(pg_temp.change('a4'), 'a3', 'the next ones join the new task');
select pg_temp.change('b1', 'other');
select is(pg_temp.start(1), 'b1', 'which does not start beside the first, and holds up no other');
select is((cause, detail ->> 'running_task_id'), ('key'::text, pg_temp.id('a1')::text), 'it says why') from rdq.why_waiting(pg_temp.id('a3'));
select is((select count(*) from rdq.history(pg_temp.id('a3'))), 0::bigint, 'waiting is no attempt');
select pg_temp.report('a1 b1'), pg_temp.pass('1 second');
select is(pg_temp.change('a5'), 'a3', 'it is still joined when the first has ended');
select is(pg_temp.start(), 'a3', 'and then starts');

select pg_temp.change('a6'), pg_temp.fail('a3');
select is(pg_temp.change('a7'), 'a6', 'of two that wait, a submit joins the one that starts first');
select pg_temp.pass('2 days');
select is(pg_temp.start(), 'a6', 'one claim takes only one of them');
select rdq.cancel(pg_temp.id('a6')), pg_temp.pass('1 second');
select is(pg_temp.start(), '', 'a cancelled handler may still run');
select rdq.release(array[task_id], array[claim_token]), pg_temp.pass('1 second') from rdq.stopping;
select is(pg_temp.start(), 'a3', 'until its worker reports');

select is(count(distinct id), 1::bigint, 'a batch makes one task for a key')
from rdq.submit_many('q', '[{"handler": "h", "payload": "", "dedupe_key": "k"}, {"handler": "h", "payload": "", "dedupe_key": "k"}]') s (id);
select rdq.cancel(task_id) from rdq.due;
select is(pg_temp.status_of(rdq.submit('q', 'h', 'a8', dedupe_key => 'k', error => '{"class": "PERMANENT"}')), 'DEAD',
  'a permanent failure beside a running task is kept');
select pg_temp.report('a3');
select is_empty('select * from rdq.dedupe', 'no key is left');

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select rdq.submit('q', 'h', 's1', dedupe_key => 's', lane => 's'), pg_temp.start();
select rdq.submit('q', 'h', 's2', dedupe_key => 's', lane => 's'), pg_temp.fail('s1', 'PERMANENT');
select rdq.redrive(pg_temp.id('s1'));
select is(pg_temp.drain(), 's1, s2', 'a strict lane keeps their order through a redrive');

-- A redriven letter shares its key with a task of another strict lane, which then goes on.
select rdq.submit('q', 'h', 'x1', dedupe_key => 'shared', lane => 'x'), rdq.submit('q', 'h', 'y1', lane => 'y'), pg_temp.start();
select pg_temp.fail('x1 y1', 'PERMANENT'), rdq.submit('q', 'h', 'y2', dedupe_key => 'shared', lane => 'y');
select rdq.redrive(pg_temp.id('x1'));
select rdq.pause_lane('q', 'x'), rdq.skip(pg_temp.id('y1'));
select is(pg_temp.start(), 'y2', 'the later task may start');
select rdq.resume_lane('q', 'x');
select is(pg_temp.start(), '', 'and then the redriven one waits');
select rdq.cancel(pg_temp.id('x1'));

select pg_temp.change('c1', 'order 7'), pg_temp.start(), pg_temp.change('c2', 'order 7');
select is(jsonb_array_length(hits), 2, 'a search finds both') from rdq.search('order 7');
select is((pg_temp.error_of($$ select rdq.alter_queue('q', '{"dedupe_while": "running"}') $$)).hint, 'dedupe_while is "live" or "waiting".',
  'another value is refused');

select * from finish();
rollback;
