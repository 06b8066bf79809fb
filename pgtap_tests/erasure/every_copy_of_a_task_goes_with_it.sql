begin isolation level read committed;
set local standard_conforming_strings = on;
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
select plan(19);
savepoint empty;

select pg_temp.order_of('kim@shop.example') as patched, pg_temp.order_of('lee@shop.example') as other \gset
select pg_temp.refuse();
select rdq.redrive(:'patched', patch => '{"currency": "NKR"}', headers => '{"to": "kim@shop.example"}');
select pg_temp.refuse();
select rdq.start_run('redrive', task_ids => array[:'patched']::uuid[], options => '{"patch": {"cc": "kim@shop.example"}}');
select pg_temp.refuse();
select pg_temp.hear();
select rdq.submit('q', 'h', 'kim@shop.example', error => jsonb_build_object('class', 'PERMANENT', 'stack', repeat('kim@shop.example ', 9)));
select pg_temp.order_of('kim@shop.example') as archived \gset
select pg_temp.refuse(), rdq.archive(:'archived'), pg_temp.order_of('kim@shop.example');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'w') c;
select pg_temp.order_of('kim@shop.example'), pg_temp.refuse('TRANSIENT'), pg_temp.order_of('kim@shop.example');
select task_id as running, claim_token from rdq.claim('{q}', 'w') \gset
select rdq.submit('q', 'h', 'x', dedupe_key => 'mail kim@shop.example');
select pg_temp.ids_of() as ids, pg_temp.stored() as stored, rdq.envelope(:'other') as envelope \gset
select alike(pg_temp.copies(), '%attempt audit dead incident_record run stack task', 'the address has spread');

select to_jsonb(e) as preview from rdq.erase_many(:'ids', dry_run => true) e \gset
select is(pg_temp.stored(), :'stored', 'a dry run changes nothing');
select is(to_jsonb(e), :'preview', 'and has said what the erasure does') from rdq.erase_many(:'ids', reason => 'ticket 7') e;
select is((:'preview'::jsonb -> 'erased')::integer, 7, 'which takes tasks of every status');
select is(pg_temp.copies(), '', 'no copy is left, without any term');
select is(rdq.envelope(:'other'), :'envelope', 'the task of another customer is whole');
select is(array_agg(e.body ->> 'task_id'), array[:'other'], 'and so is its event') from event e where e.handler = 'dead';
select is(a.status, null, 'a late report finds no task')
from rdq.fail(:'running', :'claim_token', 'Late', 'kim@shop.example', repeat('kim@shop.example ', 20)) a;
select is(pg_temp.hear() || pg_temp.copies(), '', 'and stores nothing, nor does a tick');
select is(format('%s %s %s %s', l.queue, l.affected, jsonb_array_length(l.filter -> 'task_ids'), l.reason), 'q 7 7 ticket 7', 'the audit has who, which and why')
from rdq.audit_log l where rdq.audit_verb(l.action) = 'erase';
select is(count(*), 2::bigint, 'and still shows the edits') from rdq.audit_log l where l.task_id = :'patched' and l.after @> '{"payload": null, "erased": true}';
select throws_ok($$ update rdq.audit set reason = 'x' $$, 'RD007', null, 'it refuses another change');
select is(count(*), 0::bigint, 'the doctor misses no row') from rdq.doctor(deep => true) d where d.severity = 'ERROR';
select pg_temp.stored() as stored \gset
select is(e.unknown || ' ' || (pg_temp.stored() = :'stored'), '7 true', 'a repeated erasure does nothing') from rdq.erase_many(:'ids') e;

rollback to empty;
select pg_temp.order_of('kim@shop.example') as purged \gset
select pg_temp.refuse();
select rdq.redrive(:'purged', patch => '{"a": 1}');
select pg_temp.refuse();
select rdq.purge(:'purged');
select rdq.erase_many(array[:'purged']::uuid[]);
select is(pg_temp.copies(), '', 'what a purge has left is erased too');

rollback to empty;
select pg_temp.order_of('kim@shop.example') as first \gset
select pg_temp.refuse(), pg_temp.hear();
select pg_temp.order_of('lee@shop.example') from generate_series(1, 6);
select pg_temp.refuse(), pg_temp.hear(), pg_temp.order_of('ok');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'w') c;
select alike(pg_temp.hear('2 minutes'), '%no mailbox%', 'the end of a cause quotes its first task, redacted');
select rdq.erase_many(array[:'first']::uuid[]);
select is(pg_temp.copies(), '', 'and that quote goes');
select is(count(*), 1::bigint, 'but not the news') from event e where e.body ->> 'kind' = 'cause_over' and e.body ->> 'text' like '%[erased]%';

rollback to empty;
select rdq.create_queue('billing'), rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 hour');
select rdq.take_in('billing', '[{"id": "00000000-0000-5000-8000-000000000001", "consumer": "c", "likeness": "k", "destination": "d"}]', '{body}', array['{"key":"kim@shop.example"}'::bytea]);
select rdq.erase_many(pg_temp.ids_of());
select is(pg_temp.copies(), '', 'a letter of a broker is found by its key, and loses its origin');

select * from finish();
rollback;
