begin;
\ir ../helpers/handlers.psql
select plan(12);

create function jobs.half(id integer) returns void
language plpgsql as $$ begin perform jobs.book(id), rdq.submit('q', 'next', '{}'); raise '%', current_setting('rdq.task_id'); end $$;
create function jobs.nest() returns void
language plpgsql
as $$
declare
  own constant text := current_setting('rdq.task_id');
begin
  perform rdq.guard('q', 'jobs', 'book', '{"id": 8}'), rdq.guard('q', 'jobs', 'book', '{"id": 8}');
  assert current_setting('rdq.task_id') = own;
end
$$;

select is(rdq.guard('q', 'jobs', 'book', '{"id": 1}'), null, 'a call that succeeds returns null');
select results_eq('select id, (select count(*) from rdq.tasks) from jobs.ledger', 'values (1, 0::bigint)', 'and leaves its work, but no task');

select rdq.guard('q', 'jobs', 'half', '{"id": 2}', lane => 'l', dedupe_key => 'k', give_up_at => '2999-01-01 00:00+00') as id \gset
select is((select count(*) from jobs.ledger), 1::bigint, 'the work of one that fails is undone');
select pg_temp.rows_are(
  $$select task_id, handler, lane, dedupe_key, give_up_at, attempt_count, last_message from rdq.tasks$$,
  format($$select %1$L, 'half', 'l', 'k', timestamptz '2999-01-01 00:00+00', 0, %1$L$$, :'id'),
  'with what it has submitted; its own task has the id that the call saw, and a whole budget');
select is(rdq.payload_text(:'id'), '{"id": 2}', 'and the payload');
select is(current_setting('rdq.task_id'), '', 'outside a call there is no id');
select is(pg_temp.guarded('nest', '{}'), 'done', 'a handler can guard a call, and keeps its own id');

select throws_ok($$select rdq.guard('none', 'jobs', 'book', '{"id": 3}')$$, 'RD001', null, 'a wrong queue shows before any call has failed');
select rdq.alter_queue('q', '{"max_payload_bytes": 1024}');
select alike(
  pg_temp.guarded('book', jsonb_build_object('id', repeat('x', 2000))), 'RD006 %', 'a failure that cannot be stored is raised, and not lost');

create table jobs.child (id integer references jobs.ledger deferrable initially deferred);
insert into jobs.child values (5);
select is(pg_temp.guarded('book', '{"id": 4}'), 'done', 'a deferred constraint of the caller stays deferred');
select lives_ok('insert into jobs.child values (6)', 'also afterwards');

select is(
  (select count(rdq.guard('q', 'jobs', 'book', jsonb_build_object('id', n, 'amount', n % 10))) from generate_series(100, 199) n), 10::bigint,
  'bad rows do not fail a statement');

select * from finish();
rollback;
