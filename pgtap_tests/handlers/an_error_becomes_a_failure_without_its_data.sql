begin;
\ir ../helpers/handlers.psql

create function jobs.raise(code text) returns void language plpgsql as $$ begin raise 'no' using errcode = code; end $$;
create function jobs.check() returns void language plpgsql as $$ begin assert false; end $$;
create function jobs.outer(id integer) returns void language plpgsql as $$ begin perform jobs.book(id, -1); end $$;
create function jobs.dynamic(word text) returns void language plpgsql as $$ begin execute format(E'select 1 / 0,\n%L', word); end $$;
create function jobs.read(word text) returns void language plpgsql as $$ begin perform format('{"a": "%s" 1}', word)::jsonb; end $$;

create temporary table fate (code text, class text);
insert into fate values
  ('40001', 'TRANSIENT'), ('40P01', 'TRANSIENT'), ('55P03', 'TRANSIENT'), ('53100', 'TRANSIENT'), ('53200', 'TRANSIENT'),
  ('08001', 'TRANSIENT'),
  -- The work may have been done on the other server.
  ('08006', 'AMBIGUOUS'), ('40003', 'AMBIGUOUS'),
  ('23505', 'AMBIGUOUS'), ('22012', 'AMBIGUOUS'), ('42501', 'AMBIGUOUS'), ('P0001', 'AMBIGUOUS'), ('XX000', 'AMBIGUOUS'), ('RD001', 'AMBIGUOUS');

select plan(8 + count(*)::integer) from fate;
select is(pg_temp.guarded('raise', jsonb_build_object('code', f.code)), format('PENDING %s sql.%s', f.class, f.code), f.code) from fate f;
select is(pg_temp.guarded('check', '{}'), 'PENDING AMBIGUOUS sql.P0004', 'a failed assertion is caught too');

select rdq.alter_queue('q', '{"error_rules": [{"match": "sql.40*", "class": "PERMANENT"}, {"match": "sql.AP001", "class": "TRANSIENT"}]}');
select is(pg_temp.guarded('raise', '{"code": "40001"}'), 'DEAD PERMANENT sql.40001', 'the queue''s rules come first');
select is(pg_temp.guarded('raise', '{"code": "AP001"}'), 'PENDING TRANSIENT sql.AP001', 'and know the application''s codes');

create temporary table failure as select * from pg_temp.failure_of('outer', '{"id": 4711}');
select is(
  f.stack, E'PL/pgSQL function jobs.book(integer,numeric) line 1 at SQL statement\nPL/pgSQL function jobs."outer"(integer) line 1 at PERFORM',
  'the stack has the handler''s functions, and neither rdq''s nor the caller''s')
from failure f;
select is(f.detail, '{"table": "ledger", "constraint": "ledger_amount_check"}', 'the detail names the constraint') from failure f;
select unalike(f::text, '%4711%', 'the row is left out') from failure f;
select unalike(f::text, '%secret%', 'so is a statement') from pg_temp.failure_of('dynamic', jsonb_build_object('word', E'secret\nPL/pgSQL is secret')) f;
select unalike(f::text, '%secret%', 'and JSON') from pg_temp.failure_of('read', '{"word": "secret"}') f;

select * from finish();
rollback;
