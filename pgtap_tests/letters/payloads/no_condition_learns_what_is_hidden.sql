begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
\ir ../../helpers/roles.psql
select plan(11);

select rdq.create_queue('other'), rdq.alter_queue('q', '{"redact": ["$.card"]}');
select pg_temp.create_role('inspector', '{q}'), pg_temp.create_role('viewer');
select pg_temp.refuse('{"currency": "NOR", "card": {"number": "secret"}}') from generate_series(1, 30);
select rdq.submit('q', 'h', '{"card": "secret"'), rdq.submit('other', 'h', E'\\xff00'::bytea) as bytes \gset
select array_agg(rdq.submit('other', 'h', '{"a": "secret"}'::json, '{"h": "secret"}')) as foreign from generate_series(1, 30) \gset
create temporary table seen (what text);
grant all on seen to public;
create function pg_temp.spy(what anyelement) returns boolean
language plpgsql cost 1e-30
as $$ begin insert into seen values (what::text); return true; end $$;
create function pg_temp.ask(query text) returns text language sql return pg_temp.as_role('rdq_test_inspector', query);

select is(pg_temp.ask('select count(*) from rdq.payloads p where pg_temp.spy(task_id) and pg_temp.spy(p)'), '31', 'it sees its queue');
set local cpu_operator_cost = 0;
select pg_temp.ask('select count(*) from rdq.payloads p where pg_temp.spy(task_id) and pg_temp.spy(p)');
reset cpu_operator_cost;
select is(count(*), 4 * 31::bigint, 'the cheapest condition meets no other row') from seen;
select is_empty($$select 1 from seen where what like '%secret%'$$, 'and no hidden value');
select is(pg_temp.ask('select count(*) from rdq.payloads where payload_text = rdq.payload_text(task_id)'), '31', 'as in rdq.payload');
select is(pg_temp.as_role('rdq_test_viewer', 'select count(*) from rdq.payloads'), '42501', 'a viewer sees none');
select is(num_nulls(p.payload, p.payload_text), 2, 'bytes are no error') from rdq.payloads p where p.task_id = :'bytes';

select is(pg_temp.ask(format('select count(*) from rdq.in_common(%L)', :'foreign')), '0', 'in_common ignores other queues');
select is(array(select c.field from rdq.in_common(pg_temp.failed()) c), '{$.currency}', 'and shows nobody what is redacted');
select is_empty($$
  select w from unnest('{card.number=secret,card.number=(absent),card=(object),card=(string)}'::text[]) w,
    rdq.dlq_list(jsonb_build_object('queue', 'q', 'where', w))$$, 'a redacted field never matches');
select is(pg_temp.as_role('rdq_test_viewer', $$select rdq.causes('{"queue": "q", "where": "a=1"}')$$), 'RD007', 'a viewer cannot ask');
select rdq.start_run('redrive', '{"queue": "q", "where": "currency=NOR"}'),
  rdq.start_run('purge', '{"queue": "q", "where": "currency=NOR"}');
select is(pg_temp.as_role('rdq_test_viewer', $$select string_agg(distinct filter ->> 'where', ',') from (
  select filter from rdq.audit_log union all select filter from rdq.runs) f$$),
  '[rdq:redacted]', 'nor read what others have asked');

select * from finish();
rollback;
