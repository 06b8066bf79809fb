begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(15);

create function pg_temp.warned(to_queue text default null) returns text
language sql
return (select array_to_string(r.warnings, ' | ') from rdq.preview_run('redrive', '{"queue": "billing"}',
  jsonb_build_object('to_queue', to_queue)) r);
create function pg_temp.seen(listening jsonb, returns boolean default true) returns timestamptz
language sql
return rdq.source_seen('billing', 'kafka', returns, '5 minutes', '1 hour', listening);

select rdq.create_queue('plain'), rdq.alter_queue('billing', '{"max_attempts": 1}');
select pg_temp.take('a', payload => 'a'), pg_temp.take('b', '{"destination": null}', 'b'), pg_temp.take('c', '{"destination": "%s{a|b}"}', 'c');
select pg_temp.seen('{"orders": true, "%s{a|b}": true}');
select matches(pg_temp.warned(),
  '1 will be sent back to orders [(]kafka[)]. Success is presumed after a window of 5 minutes, '
  'so a first result takes at least that long($| [|])',
  'the preview says where letters go');
select ok(strpos(pg_temp.warned(), 'sent back to %s{a|b} (kafka)') > 0, 'and a destination stays text');
select pg_temp.seen('{"orders": false}');
select matches(pg_temp.warned(), '^2 cannot be sent back.*No consumer listens there now', 'a destination that has left return_to is none');
select matches(pg_temp.warned('plain'), '^$', 'letters that are moved to an ordinary queue go to no broker');
select throws_like($$ select rdq.redrive(pg_temp.id('a'), headers => '{"destination": "x"}') $$, '%cannot be edited%', 'no edit pretends to change it');
select pg_temp.seen('{}', false);
select matches(pg_temp.warned(), '^3 will not go back to kafka: .* they need a runner with their handler$', 'nor do those that are only collected');
select throws_ok($$ select pg_temp.seen('{"orders": "yes"}') $$, 'RD002', null, 'listening has booleans');
select throws_ok($$ select pg_temp.seen('[true]') $$, 'RD002', null, 'in an object');
select pg_temp.seen('{"orders": false}'), pg_temp.seen(null);

select r.run_id as id from rdq.start_run('redrive', jsonb_build_object('task_ids', array[pg_temp.id('a')]), '{"slow_start": false}') r \gset
select pg_temp.send();
select is(
  (o.presumed, o.sent_to, o.intake_missing, o.unheard, o.window_ends_at = t.sent_at + '5 minutes', t.destination)::text, '(ALL,{orders},f,{orders},t,orders)',
  'a redrive without a queue in its filter knows what its letters wait for'
)
from rdq.run_status(:'id') o, rdq.tasks t
where t.task_id = pg_temp.id('a');
select pg_temp.pass('16 minutes');
select is(o.intake_missing, true, 'and that the intake is gone') from rdq.run_status(:'id') o;
select matches(pg_temp.warned(), 'no intake of source billing is running', 'which a preview says too');
select pg_temp.seen(null);
select matches(string_agg(d.finding, '; '), 'nobody settles it: no consumer listens on orders', 'the doctor names the consumer') from rdq.doctor() d;

select pg_temp.take('a2', pg_temp.marker('a', 2), 'a');
select is((o.still_dead, o.sent_to)::text, '(1,)', 'what has died again is left to redrive') from rdq.run_status(:'id') o;
select rdq.redrive(pg_temp.id('a'));
select is(o.still_dead, 0::bigint, 'until somebody does') from rdq.run_status(:'id') o;
select rdq.submit('plain', 'h', 'x', error => '{"type": "KeyError", "class": "PERMANENT"}');
select r.run_id as id from rdq.start_run('redrive', '{"error_type": "KeyError"}', '{"slow_start": false}') r \gset
select is(o.presumed, 'SOME', 'a redrive of a source and an ordinary queue presumes some successes') from rdq.run_status(:'id') o;

select * from finish();
rollback;
