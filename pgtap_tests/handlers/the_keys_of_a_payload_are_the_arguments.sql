begin;
\ir ../helpers/handlers.psql

create domain jobs.positive as integer check (value > 0);
create type jobs.item as (name text, count integer);
create table jobs.seen (arguments jsonb);
create function jobs.take(
  a_text text default null, a_char char(3) default null, a_bit bit(3) default null, a_number numeric default null,
  a_float double precision default null, a_time timestamptz default null, a_span interval default null, a_bytea bytea default null,
  a_list integer[] default null, an_item jobs.item default null, a_json jsonb default null, a_domain jobs.positive default null,
  a_query tsquery default null, a_table regclass default null
) returns void
language plpgsql
as $$
begin
  insert into jobs.seen values (jsonb_strip_nulls(jsonb_build_object(
    'a_text', a_text, 'a_char', a_char, 'a_bit', a_bit, 'a_number', a_number, 'a_float', a_float, 'a_time', a_time, 'a_span', a_span,
    'a_bytea', a_bytea, 'a_list', a_list, 'an_item', an_item, 'a_json', a_json, 'a_domain', a_domain
  )));
end
$$;
create function jobs.changed(new jobs.item) returns void language sql as 'insert into jobs.seen values (to_jsonb(new))';
create function jobs.parse(number text) returns void language plpgsql as 'begin perform number::integer; end';

create temporary table fitting (payload jsonb);
insert into fitting values
  (jsonb_build_object('a_text', E'''); drop table jobs.seen; -- $1 %s \\ "')), ('{"a_char": "abc"}'), ('{"a_bit": "101"}'),
  ('{"a_number": 12345678901234567890.10}'), ('{"a_float": 0.1}'), (jsonb_build_object('a_time', timestamptz '2026-03-04 05:06:07.8+02')),
  (jsonb_build_object('a_span', interval '1 day 2 hours')), (jsonb_build_object('a_bytea', decode('00ff', 'hex'))), ('{"a_list": [[1], [2]]}'),
  ('{"an_item": {"name": "tea", "count": 2}}'), ('{"a_json": "a text"}'), ('{"a_json": {"a": [1.0]}}'), ('{"a_domain": 1}'), ('{}');

create temporary table misfit (handler text, payload jsonb, message text);
insert into misfit values
  ('book', '{"amount": 1}', 'the payload lacks argument "id"'),
  ('book', '{"id": "secret"}', 'argument "id" is not a valid integer'),
  ('book', '{"id": 1.5}', 'argument "id" is not a valid integer'),
  ('book', '{"id": 99999999999}', 'argument "id" is not a valid integer'),
  ('book', '{"id": 1, "amount": {"a": "secret"}}', 'argument "amount" is not a valid numeric'),
  ('take', '{"a_list": ["secret"]}', 'argument "a_list" is not a valid integer[]'),
  ('take', '{"an_item": {"count": "secret"}}', 'argument "an_item" is not a valid jobs.item: column "count" is not a valid integer'),
  ('take', '{"a_domain": -1}', 'argument "a_domain" is not a valid jobs.positive'),
  ('take', '{"a_query": "top secret"}', 'argument "a_query" is not a valid tsquery'),
  ('take', '{"a_table": "secret"}', 'argument "a_table" is not a valid regclass'),
  ('take', '["secret"]', 'the payload is not a JSON object'),
  ('take', 'null', 'the payload is not a JSON object');

select plan(8 + (select count(*) from fitting)::integer + (select count(*) from misfit)::integer);

select is(count(rdq.guard('q', 'jobs', 'take', f.payload)), 0::bigint, 'all that fit succeed') from fitting f;
select ok(exists (select from jobs.seen s where s.arguments::text = f.payload::text), 'it arrives unchanged: ' || f.payload::text) from fitting f;
select is(
  (select row(f.error_class, f.message, f.stack, f.detail)::text from pg_temp.failure_of(m.handler, m.payload) f),
  row('PERMANENT', m.message, null, null)::text, 'a misfit is a dead letter that shows no value: ' || m.payload::text)
from misfit m;

select is(pg_temp.guarded('parse', '{"number": "x"}'), 'PENDING AMBIGUOUS sql.22P02', 'a cast that fails in the handler is its own error');
select is(pg_temp.guarded('book', '{"id": 1, "amuont": 5}'), 'RD002 function jobs.book has no argument "amuont"', 'no key is dropped in silence');
select is(pg_temp.guarded('book', '{"di": 1}'), 'RD002 function jobs.book has no argument "di"', 'nor where another is missing');
select is(pg_temp.guarded('book', null), 'RD002 payload is null', 'null is no payload');
select is(
  pg_temp.guarded('changed', '{"operation": "INSERT", "schema": "s", "table": "t", "new": {"name": "tea"}, "old": null}'), 'done',
  'the handler of a row takes only some keys');
select alike(
  pg_temp.guarded('changed', '{"operation": "INSERT", "schema": "s", "table": "t", "new": {}, "old": null, "more": 1}'),
  'RD002 function jobs.changed has no argument %', 'but no other payload passes for a row');

create function jobs.remind(day date) returns void language sql as '';
create temporary table date (hides_the_type boolean);
select is(pg_temp.guarded('remind', '{"day": "2026-01-02"}'), 'done', 'a temporary table does not hide the type of an argument');

select * from finish();
rollback;
