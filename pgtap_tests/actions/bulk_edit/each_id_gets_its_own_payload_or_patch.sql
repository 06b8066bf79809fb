begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(5);

select pg_temp.refuse('{"n": 1}') as a, pg_temp.refuse('{"n": 2}') as b \gset
select rdq.submit('q', 'h', '{}'::json, error => '{"type": "E", "retry_after": 600}');
savepoint dead;
select is(r.left_out, '{"retrying": 1}', 'a retry is not edited')
from rdq.start_run('redrive', '{}', '{"patch": {"n": 3}}', pg_temp.failed()) r;
select is(rdq.payload_text(:'a') || rdq.payload_text(:'b'), '{"n": 3}{"n": 3}', 'one patch is for all');
rollback to dead;
select rdq.start_run('redrive', task_ids => array[:'b', gen_random_uuid(), :'a'], payloads => '{1,2,3}');
select is(rdq.payload_text(:'b') || rdq.payload_text(:'a'), '13', 'each id gets its own payload');
rollback to dead;
select rdq.start_run('redrive', task_ids => array[:'a'::uuid], patches => array['{"m": 5}'::jsonb]);
select is(rdq.payload_text(:'a')::jsonb, '{"n": 1, "m": 5}', 'or patch');
select rdq.start_run('redrive', '{"queue": "q"}', '{"patch": {"n": 4}}');
select is(rdq.payload_text(:'b'), '{"n": 4}', 'a filter takes a patch too');

select * from finish();
rollback;
