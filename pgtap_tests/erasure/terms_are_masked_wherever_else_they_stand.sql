begin isolation level read committed;
set local standard_conforming_strings = on;
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
\ir ../helpers/roles.psql
select plan(24);
savepoint empty;

select pg_temp.order_of('kim@shop.example', lane => 'to-kim@shop.example') as own, pg_temp.order_of('lee@shop.example') as other \gset
select pg_temp.refuse(message => 'bad kim@shop.example in /to/kim%40shop.example'), pg_temp.hear();
select pg_temp.order_of('ann.kim@shop.example') as namesake \gset
select pg_temp.refuse();
select rdq.envelope(:'namesake') as envelope \gset
select rdq.note_cause('q', d.fingerprint, note => 'wrote to kim@shop.example') from rdq.dead d where d.task_id = :'other';
select rdq.pause_lane('q', 'to-kim@shop.example', reason => 'kim@shop.example asked'), rdq.pause_queue('q', 'for kim@shop.example');
select rdq.start_run('archive', '{"queue": "q", "where": "email=\"kim@shop.example\""}', '{"reason": "kim@shop.example has left"}');
select is(pg_temp.ids_of(), array[:'own']::uuid[], 'only one task carries the address');
select rdq.erase_many(array[:'own']::uuid[], '{kim@shop.example}', 'kim@shop.example wants it');
select is(rdq.envelope(:'namesake'), :'envelope', 'a longer address is left alone');
select rdq.erase_many(array[:'namesake']::uuid[]);
select is(pg_temp.copies() || pg_temp.copies('kim%40'), '', 'the term is nowhere else');
select is(h.message, 'bad [erased] in /to/[erased]', 'another task keeps the rest of its error') from rdq.history(:'other') h;
select alike(h.stack, '%mail.py%Refused: bad [erased] in%', 'and of its stack') from rdq.history(:'other') h;
select is_empty($$ select from rdq.doctor() d where d::text like '%regroup%' $$, 'the doctor does not take it for one of an earlier version');
select is(r.regrouped, 0::bigint, 'and it keeps its cause') from rdq.regroup('q') r;
select is(n.note, 'wrote to [erased]', 'a note is masked') from rdq.cause_notes() n;
select is(l.filter ->> 'where' || ', ' || l.reason, 'email="[erased]", [erased] has left', 'so are a filter and a reason') from rdq.audit_log l where l.action = 'start_archive';

rollback to empty;
select pg_temp.order_of('kim@shop.example') as own, pg_temp.order_of('lee@shop.example') as other \gset
select pg_temp.refuse(message => 'no'), rdq.pause_queue('q');
select run_id from rdq.start_run('redrive', '{"queue": "q"}', '{"patch": {"cc": "kim@shop.example"}}') \gset
select is(e.kept, jsonb_build_array(jsonb_build_object('kind', 'redrive', 'id', :'run_id', 'queue', 'q', 'found_in', 'patch')), 'a patch that others need is named')
from rdq.erase_many(array[:'own']::uuid[], '{kim@shop.example}') e;
select rdq.resume_queue('q');
select rdq.tick();
select is(rdq.payload_text(:'other')::jsonb ->> 'cc', 'kim@shop.example', 'and its redrive goes on');
select is(e.kept @> jsonb_build_array(jsonb_build_object('kind', 'task', 'id', :'other', 'found_in', 'payload')), true, 'a task that is not listed is named too')
from rdq.erase_many('{}', '{kim@shop.example}') e;
select rdq.erase_many('{}', '{lee@shop.example}');
select rdq.revert_run(:'run_id');
select is(rdq.payload_text(:'other')::jsonb ->> 'cc', 'kim@shop.example', 'an edit whose earlier payload is gone is not reverted');

rollback to empty;
select rdq.pause_queue('q', 'a.c abc 100% 1000 (x) \d 7'), rdq.pause_queue('r', 'a.c');
select pg_temp.create_role('admin', '{q}'), pg_temp.create_role('operator');
select is(pg_temp.as_role('rdq_test_admin', $$ select masked from rdq.erase_many('{}', array['a.c', '100%', '(x) \d']) $$), '{"audit": 1, "queue": 1}', 'an admin masks');
select is(array_agg(q.pause_reason order by q.queue), '{"[erased] abc [erased] 1000 [erased] 7",a.c}', 'text and no pattern, and only in its own queues') from rdq.queue q;
select is(pg_temp.as_role('rdq_test_admin', format('select unknown from rdq.erase_many(%L)', array[pg_temp.order_of('x', 'r')])), '1', 'a task of another is unknown');
select is(pg_temp.as_role('rdq_test_operator', $$ select rdq.erase_many('{}') $$), '42501', 'an operator cannot erase');
select is((pg_temp.error_of(format('select rdq.erase_many(%s)', a.arguments))).code, 'RD002', a.arguments || ' is refused')
from unnest(array['null', $$'{null}'$$, $$'{}', '{ab}'$$, $$'{}', '{" kim"}'$$]) a (arguments);

rollback to empty;
select pg_temp.order_of('kim@shop.example'), pg_temp.order_of('lee@shop.example'), pg_temp.refuse(message => 'no');
select rdq.start_run('purge', '{"queue": "q", "where": "email=kim@shop.example and currency=(string)"}', '{"request_id": "once"}');
select rdq.start_run('purge', '{"queue": "q", "where": "email=lee@shop.example"}');
select is(array_agg(l.filter ->> 'where' order by l.id), '{"email=[erased] and currency=(string)","email=[erased]"}', 'a purge records the fields of its "where"')
from rdq.audit_log l where l.filter ? 'where';
select is(pg_temp.copies('@shop.example'), '', 'and their values nowhere');
select is((pg_temp.error_of($$
  select rdq.start_run('purge', '{"queue": "q", "where": "email=lee@shop.example and currency=(string)"}', '{"request_id": "once"}') $$)).code,
  'RD011', 'but knows another value from a repeat');

select * from finish();
rollback;
