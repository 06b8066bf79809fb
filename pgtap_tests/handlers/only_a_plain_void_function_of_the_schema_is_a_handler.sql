begin;
\ir ../helpers/handlers.psql

create function jobs.twice(a integer) returns void language sql as '';
create function jobs.twice(a text) returns integer language sql return 1;
create procedure jobs.procedure() language sql as '';
create function jobs.helper() returns integer language sql return 1;
create function jobs.many() returns setof void language sql as 'select pg_sleep(0) where false';
create function jobs.skipped(a integer) returns void language sql strict as '';
create function jobs.nameless(a integer, integer) returns void language sql as '';
create function jobs.any_number(variadic a integer[]) returns void language sql as '';
create function jobs.any_type(a anyelement) returns void language plpgsql as 'begin end';
create function jobs."mail.send"() returns void language sql as '';
create function jobs."select"("from" text, "Two ""Words""" text) returns void language sql as '';
select format('create function jobs.%I() returns void language sql as %L', repeat('x', 63), '') \gexec

create temporary table handler (name text, problem text);
insert into handler values
  ('twice', 'jobs.twice is overloaded'), ('procedure', 'jobs.procedure is a procedure or an aggregate'),
  ('helper', 'jobs.helper does not return void'), ('many', 'jobs.many does not return void'), ('skipped', 'jobs.skipped is strict'),
  ('nameless', 'jobs.nameless has an argument without a name'), ('any_number', 'jobs.any_number has a variadic or polymorphic argument'),
  ('any_type', 'jobs.any_type has a variadic or polymorphic argument'), ('pg_sleep', 'jobs.pg_sleep does not exist'),
  ('pg_catalog.pg_sleep', 'jobs."pg_catalog.pg_sleep" does not exist'), ('jobs.book', 'jobs."jobs.book" does not exist'),
  (repeat('x', 64), 'jobs.' || repeat('x', 64) || ' does not exist');

create temporary table handlers (name text, code text);
insert into handlers values
  ('public', 'RD002'), ('rdq', 'RD002'), ('pg_catalog', 'RD002'), ('information_schema', 'RD002'), ('pg_temp', 'RD002'),
  (pg_my_temp_schema()::regnamespace, 'RD002'), (null, 'RD002'), ('', 'RD003'), ('Jobs', 'RD003'), ('"rdq"', 'RD003'), ('jobs, rdq', 'RD003');

select plan(4 + (select count(*) from handler)::integer + 2 * (select count(*) from handlers)::integer);
select is(pg_temp.guarded(h.name, '{}'), 'RD002 function ' || h.problem, h.problem) from handler h;
select is(left(pg_temp.guarded('book', '{"id": 1}', h.name), 5), h.code, format('a guard with the schema %L', h.name)) from handlers h;
select is((pg_temp.error_of(format($$select rdq.rehearse(%L, '{}')$$, h.name))).code, h.code, format('a rehearsal with %L', h.name))
from handlers h;

select is(pg_temp.guarded('mail.send', '{}'), 'done', 'a dot is a part of the name');
select is(pg_temp.guarded('select', jsonb_build_object('from', 'a', 'Two "Words"', 'b')), 'done', 'any name of a function or an argument will do');
select alike(pg_temp.guarded('Book', '{"id": 1}'), 'RD002 handler is not a valid name%', 'a name that no task can have is refused at once');
select is((select count(*) from rdq.tasks) + (select count(*) from jobs.ledger), 0::bigint, 'none of this has run or stored anything');

select * from finish();
rollback;
