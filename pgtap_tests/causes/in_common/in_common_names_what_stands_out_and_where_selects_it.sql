begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(13);

select setseed(0.1);
create function pg_temp.any_order() returns jsonb
language sql
return jsonb_build_object('amount', floor(random() * 50), 'gift', random() < 0.5, 'currency', ('{EUR,USD,NOK}'::text[])[ceil(random() * 3)],
  'customer', jsonb_build_object('email', md5(random()::text)), 'line items', jsonb_build_array(jsonb_build_object('sku', floor(random() * 9))));
create function pg_temp.found(ids uuid[]) returns text
language sql
return (select string_agg(concat_ws(' ', c.field, c.value, c.share, c.usual_share), '; ') from rdq.in_common(ids) c);
create function pg_temp.matches(condition text) returns bigint
language sql
return (select coalesce(sum(c.dead + c.failing), 0) from rdq.causes(jsonb_build_object('queue', 'q', 'where', condition)) c);

select array_agg(pg_temp.refuse(pg_temp.any_order())) as random from generate_series(1, 200) \gset
select array_agg(pg_temp.refuse(case when n <= 140 then pg_temp.any_order() || '{"currency": "NOR"}' else pg_temp.any_order() #- '{customer,email}' end)) as two
from generate_series(1, 200) n \gset
select is(pg_temp.found(:'two'), '$.currency "NOR" 0.70; $.customer.email (absent) 0.30', 'both problems, even without successes');
select is(pg_temp.found(:'random'), null, 'and nothing for random payloads');
select rdq.submit('q', 'charge', pg_temp.any_order()) from generate_series(1, 200);
select pg_temp.work(200, null);
select is(pg_temp.found(:'two'), '$.currency "NOR" 0.70 0.00; $.customer.email (absent) 0.30 0.00', 'the same with successes');
select is(pg_temp.found(:'random'), null, 'where random ones stay quiet too');

select array_agg(rdq.submit('q', 'charge', pg_temp.any_order() - 'customer' || jsonb_build_object('amount', n::text) || '{"line items": [{"sku": "a and b"}]}',
  '{"tenant": "acme"}', error => '{"type": "E"}')) as odd
from generate_series(1, 20) n \gset
select is(pg_temp.found(:'odd'),
  '$."line items"[*].sku "a and b" 1.00 0.00; $.amount (string) 1.00 0.00; $.customer (absent) 1.00 0.00; headers.tenant "acme" 1.00 0.00',
  'elements, types, absent objects and headers, each once');
select is(array_agg(pg_temp.matches(c.field || '=' || c.value)), '{20,20,20,20}', 'each row is a condition') from rdq.in_common(:'odd') c;
select is(pg_temp.matches('currency = NOR and customer.email=(string)'), 140::bigint, 'which can be short, and joined');
select is(pg_temp.matches('amount="7"'), 1::bigint, 'a text is no number');
select pg_temp.die(5);
select is(pg_temp.matches('customer.email=(absent)'), 80::bigint, 'what is not JSON lacks no field');
select pg_temp.refuse('{"to": "a"}'), pg_temp.refuse('{"to": ["a"]}'), pg_temp.refuse('[{"to": "a"}]'), pg_temp.refuse('{"to": [1, {"x": 2}]}');
select is(array[pg_temp.matches('to=a'), pg_temp.matches('to[*]=a'), pg_temp.matches('to[*].x=2')], '{2,1,1}', 'a path passes arrays, but a value is no array of it');
select throws_ok($$select pg_temp.matches('currency!=NOR')$$, 'RD002');
select throws_ok($$select rdq.dlq_list('{"where": "a=1"}')$$, 'RD002');
select is(p.done, 140::bigint, 'a purge takes only the matches') from rdq.start_run('purge', '{"queue": "q", "where": "currency=NOR"}') p;

select * from finish();
rollback;
