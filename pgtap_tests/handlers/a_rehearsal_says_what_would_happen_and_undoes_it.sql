begin;
\ir ../helpers/handlers.psql
select plan(18);

create table jobs.parts (id integer) partition by list (id);
create table jobs.part partition of jobs.parts default;
create table jobs.child (id integer references jobs.ledger deferrable initially deferred);
create function jobs.much(id integer) returns void
language plpgsql
as $$
begin
  perform jobs.book(id), jobs.book(id + 1), rdq.submit('q', 'next', '{}'), set_config('work_mem', '77MB', false);
  update jobs.ledger set amount = 2;
  delete from jobs.ledger l where l.id = much.id;
  insert into jobs.parts values (id);
end
$$;
create function jobs.orphan() returns void language sql as 'insert into jobs.child values (404)';
create function jobs.told(kind text) returns void language sql as '';

create function pg_temp.rehearsed(id uuid, patch jsonb default null) returns text
language sql
return (select concat_ws(' ', r.outcome, r.writes, r.error_type, r.message) from rdq.rehearse('jobs', array[id], patch) r);

select pg_temp.letter('much', '{"id": 1}') as much, pg_temp.letter('book', '{"id": 1, "amount": -1}') as bad,
  pg_temp.letter('book', '{"id": 1}') as good, pg_temp.letter('book', 'no JSON') as garbled, pg_temp.letter('orphan', '') as orphan,
  pg_temp.letter('gone', '{}') as gone, pg_temp.letter('book', '{"id": 1, "new": 1}') as newer,
  rdq.submit('q', 'told', '{"kind": "dead", "more": 1}') as event
\gset
update rdq.task t set headers = '{"rdq.event": "dead"}' where t.id = :'event';
select pg_temp.stored() as before \gset

select is(
  (select r.writes from rdq.rehearse('jobs', array[:'much'::uuid]) r),
  '{"insert jobs.ledger": 2, "update jobs.ledger": 2, "delete jobs.ledger": 1, "insert jobs.parts": 1, "submit": 1}', 'what a success writes');
select is(
  pg_temp.rehearsed(:'bad'), 'FAILS sql.23514 new row for relation "ledger" violates check constraint "ledger_amount_check"', 'why one fails');
select alike(pg_temp.rehearsed(:'orphan'), 'FAILS sql.23503 %', 'also at its commit');
select is(pg_temp.rehearsed(:'garbled'), 'FAILS sql.22023 the payload is not JSON that jsonb can hold', 'or before it runs');
select is(
  array[pg_temp.rehearsed(:'gone'), pg_temp.rehearsed(:'newer')],
  array['UNROUTABLE sql.22023 function jobs.gone does not exist', 'UNROUTABLE sql.22023 function jobs.book has no argument "new"'],
  'what a worker would release');
select is(pg_temp.rehearsed(:'event'), 'SUCCEEDS {}', 'a task that waits can be rehearsed, and an event has more keys than its handler');
select results_eq(
  format($$select task_id, outcome, writes from rdq.rehearse('jobs', %L)$$, array[:'good', :'bad', :'good']),
  format($$values (%L::uuid, 'SUCCEEDS', jsonb '{"insert jobs.ledger": 1}'), (%L, 'FAILS', null)$$, :'good', :'bad'),
  'each task once, in their order, and each by itself');

select is(pg_temp.rehearsed(:'bad', '{"amount": 5}'), 'SUCCEEDS {"insert jobs.ledger": 1}', 'a patch is merged');
select is(pg_temp.rehearsed(:'newer', '{"new": null}'), 'SUCCEEDS {"insert jobs.ledger": 1}', 'null removes a key');
select is(pg_temp.rehearsed(:'bad', '{"amuont": 5}'), 'FAILS sql.22023 function jobs.book has no argument "amuont"', 'a misspelt one fails');
select is(
  pg_temp.error_of(format('select pg_temp.rehearsed(%L, %L)', p.id, p.patch))::text,
  pg_temp.error_of(format($$select rdq.start_run('redrive', task_ids => %L, options => %L)$$, array[p.id], jsonb_build_object('patch', p.patch)))::text,
  'a patch that a redrive refuses is refused alike: ' || p.patch::text)
from (values (:'garbled', jsonb '{"a": 1}'), (:'bad', '[{"op": "add"}]')) p (id, patch);

select is(
  (pg_temp.stored(), (select count(*) from jobs.ledger), current_setting('work_mem') = '77MB')::text, (:'before', 0, false)::text,
  'nothing is left of all that');
select lives_ok('insert into jobs.child values (404); delete from jobs.child', 'and a deferred constraint is still deferred');

select is_empty($$select from rdq.rehearse('jobs', '{}')$$, 'no tasks, no rows');
select throws_ok($$select rdq.rehearse('jobs', null)$$, 'RD002', 'task_ids is null', 'null is no list');
select throws_ok(format($$select rdq.rehearse('jobs', array[%L, gen_random_uuid()])$$, :'good'), 'RD003', null, 'an unknown id is refused');
select throws_ok(
  format($$select rdq.rehearse('jobs', array_fill(%L::uuid, '{10001}'))$$, :'good'), 'RD002', 'task_ids has 10001 elements', 'the limit');

select * from finish();
rollback;
