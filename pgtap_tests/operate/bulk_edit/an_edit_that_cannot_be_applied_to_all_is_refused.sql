begin;
\ir ../../helpers/common.psql
\ir ../../helpers/canary.psql
\ir ../../helpers/orders.psql
select plan(7);

select rdq.alter_queue('q', '{"max_payload_bytes": 1024}');
select pg_temp.refuse('{"n": 1}') as a, pg_temp.refuse('[]') as b \gset
create function pg_temp.refusal(ids uuid[], edit text) returns text
language sql
return (pg_temp.error_of(format('select rdq.redrive_many(%L, %s)', ids, edit))).message;

select alike(pg_temp.refusal(pg_temp.failed(), $$patch => '{"n": 2}'$$), '%' || :'b' || ', is not a JSON object%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$patch => '2'$$), 'patch is not a JSON object%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$patch => jsonb_build_object('m', repeat('x', 1010))$$), '%larger than max_payload_bytes%');
select alike(pg_temp.refusal(array[:'a'::uuid], $$payloads => array['["[rdq:redacted]"]'::jsonb]$$), '%hidden value overwritten%');
select alike(pg_temp.refusal(pg_temp.failed(), $$payloads => '{1}'$$), '2 ids and 1 payloads%');
select alike(pg_temp.refusal(array[:'a'::uuid, :'a'], $$payloads => '{1,2}'$$), '%exactly one%');
select rdq.redrive_many(array[:'b', gen_random_uuid(), :'a'], payloads => '{1,2,3}');
select is(rdq.payload_text(:'b') || rdq.payload_text(:'a'), '13', 'each id gets its own payload');

select * from finish();
rollback;
