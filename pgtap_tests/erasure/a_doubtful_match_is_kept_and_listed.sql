begin isolation level read committed;
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
\ir ../helpers/roles.psql
select plan(13);

create function pg_temp.kept(variadic terms text[]) returns text
return (
  select string_agg(concat_ws(' ', k ->> 'kind', k ->> 'found_in'), ', ')
  from rdq.erase_many(pg_temp.ids_of(terms[1]), terms) e, jsonb_array_elements(e.kept) k
);
savepoint empty;

select pg_temp.order_of('lee'), pg_temp.refuse(message => 'Customer Ann Lee not found');
select is(pg_temp.kept('Ann Lee'), null, 'a name amid the words of an error is no doubt');
select is(pg_temp.copies('Ann Lee'), '', 'because it is masked');
select rdq.erase_many(array[pg_temp.order_of('Bo Chen')], '{Bo Chen}', 'GDPR-Bo Chen');
select is(pg_temp.copies('Bo Chen'), '', 'the reason of the erasure has no doubt either');
select rdq.submit('q', 'h', E'\n\x10kim@shop.example2\x03abc'::text);
select is(pg_temp.kept('kim@shop.example'), 'unread payload', 'Protobuf is binary, also where it is valid UTF-8');

rollback to empty;
select pg_temp.order_of('47110'), pg_temp.refuse(message => 'no order-4711'), rdq.pause_queue('q', 'for order-4711');
select is(pg_temp.kept('4711'), 'doubtful message, audit pause_queue', 'doubts in errors and reasons are listed');
select is(pg_temp.kept('4711', 'order-4711'), null, 'until the longer text is a term');

rollback to empty;
select rdq.submit('q', 'h', 'x', error => jsonb_build_object('class', 'PERMANENT', 'stack', repeat(E'in order-4711\n', 20)));
select is(pg_temp.kept('4711'), 'queue stacks', 'so is one in a shared stack');

rollback to empty;
select pg_temp.order_of('4711', lane => l), rdq.pause_lane('q', l) from unnest('{customer-4711, shop-4711}'::text[]) l;
select pg_temp.order_of('lee', lane => 'shop-4711');
select is(pg_temp.kept('4711'), 'lane lane, doubtful lane, audit pause_lane', 'a lane that others use keeps its name');
select is(pg_temp.copies('customer-4711'), '', 'and one of the person alone does not');

rollback to empty;
select pg_temp.order_of('52.4711') from generate_series(1, 101);
select pg_temp.order_of('4711'), pg_temp.create_role('admin', '{q}');
select is(
  pg_temp.as_role('rdq_test_admin', $$ select jsonb_path_query_array(kept, '$[0 to 2].kind') from rdq.erase_many('{}', '{4711}') $$),
  '["unread", "task", "doubtful"]', 'many doubts hide neither a gap nor a task of the person'
);
select is(pg_temp.as_role('rdq_test_admin', $$ select kept from rdq.erase_many('{}') $$), '[]', 'without terms, nothing has to be read');
select throws_ok($$ select rdq.erase_many('{}', array_fill(repeat(chr(228), 201), '{2}')) $$, 'RD002', null, 'too many spellings');
select lives_ok(
  $$ select rdq.erase_many('{}', array(select repeat('A. b-', 47) || chr(64 + n) from generate_series(0, 9) n)) $$,
  'the most and longest terms make a pattern that PostgreSQL accepts'
);

select * from finish();
rollback;
