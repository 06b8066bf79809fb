begin;
\ir ../helpers/handlers.psql
select plan(7);

select rdq.alter_queue('q', '{"redact": ["$.amount"]}'), rdq.create_queue('other');
select pg_temp.create_role(c.name, '{q}') from unnest('{viewer,inspector,admin,worker}'::text[]) c (name);
grant usage on schema jobs to public;
grant insert on jobs.ledger to public;
create sequence jobs.calls;
grant usage on jobs.calls to public;
create or replace function jobs.book(id integer, amount numeric default 1) returns void
language plpgsql as $$ begin perform nextval('jobs.calls'); raise 'the amount is %', amount; end $$;

select pg_temp.letter('book', '{"id": 1, "amount": 4711}') as secret, pg_temp.letter('book', '{"id": 1}') as plain,
  rdq.submit('other', 'book', '{"id": 1}') as elsewhere
\gset

create function pg_temp.seen_by(capability text, ids uuid[], patch jsonb default null) returns text
language sql
return pg_temp.as_role('rdq_test_' || capability, format(
  $$select string_agg(concat_ws(' ', outcome, message), ', ') from rdq.rehearse('jobs', %L, %L)$$, ids, patch
));

select is(pg_temp.seen_by('viewer', array[:'plain'::uuid]), '42501', 'a viewer cannot rehearse');
select is(pg_temp.seen_by('worker', array[:'plain'::uuid]), '42501', 'nor a worker');
select is(pg_temp.seen_by('inspector', array[:'plain', :'elsewhere']::uuid[]), 'RD003', 'the task of another queue does not exist');
select is(pg_temp.seen_by('inspector', array[:'secret'::uuid], '{"id": 2}'), 'REDACTED', 'a patch does not uncover a hidden value');
select is((select is_called from jobs.calls), false, 'and none of these has run anything');
select is(pg_temp.seen_by('inspector', array[:'secret', :'plain']::uuid[]), 'REDACTED, FAILS the amount is 1', 'the others still run');
select is(pg_temp.seen_by('admin', array[:'secret'::uuid]), 'FAILS the amount is 4711', 'an admin sees all');

select * from finish();
rollback;
