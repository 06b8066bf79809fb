begin;
select plan(14);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"ladder": ["1 minute"], "jitter": 0, "error_rules": [{"match": "Bad*", "class": "PERMANENT"}]}');

select throws_ok(
  format($$ select rdq.submit_many('q', array_fill('h'::text, '{5}'), array_fill(''::bytea, '{5}'), null, %L) $$,
    array[null, '{"error": {}}', '{"error": 2}', format('{"error": %s}', w.number), '{"error": {}}']),
  'RD002', 'tasks[3]: error is not an object: number', 'a number is refused that names ' || w.what
)
from (values
  ('1', 'a task without an error'), ('3', 'a number'), ('4', 'its own task'), ('5', 'a later task'), ('0', 'nothing'),
  ('1e30', 'what no array has'), ('2.4', 'a fraction')
) w (number, what);
select throws_ok($$ select rdq.submit('q', 'h', 'x', error => '1') $$, 'RD002', 'error is not an object: number', 'and in a single submit');
select throws_ok(
  $$
    select rdq.submit_many('q', '[
      {"handler": "h", "payload": "", "error": {}}, {"handler": "h", "payload": "", "error": 1, "max_attempts": 2}, {"handler": "h"}
    ]'::jsonb)
  $$,
  'RD002', 'tasks[2]: payload is null', 'a right number is not blamed for a later item');

select rdq.submit('q', 'h', '', task_id => '00000000-0000-0000-0000-000000000001');
create temporary table answered as
select a.*
from rdq.hand_over_many('q', array_fill('h'::text, '{8}'), array_fill(''::bytea, '{8}'), null, array[
  jsonb_build_object('task_id', '00000000-0000-0000-0000-000000000001', 'error', jsonb_build_object(
    'type', 'Busy', 'stack', repeat('s', 200), 'retry_after', 600, 'at', '2020-01-01 00:00Z', 'detail', 7
  )),
  '{"error": 1}', '{"error": {"type": "BadOrder", "message": "no"}}', null, '{"error": 3, "dedupe_key": "k"}', '{"dedupe_key": "k"}',
  jsonb_build_object('error', 1, 'give_up_at', now() + interval '30 seconds'), '{"error": {"type": "Other"}}'
]::jsonb[]) with ordinality a (id, outcome, place);

select is(array_agg(a.outcome order by a.place), '{known,new,new,new,new,new,new,new}', 'a task that dies at once takes no key')
from answered a;
select pg_temp.rows_are(
  $$
    select a.place::integer, h.error_type, h.error_class, h.message, h.stack, h.detail, h.finished_at < '2021-01-01'
    from answered a, rdq.history(a.id) h
    order by a.place
  $$,
  $$
    values
      (2, 'Busy', 'AMBIGUOUS', null, repeat('s', 200), '7'::jsonb, true), (3, 'BadOrder', 'PERMANENT', 'no', null, null, false),
      (5, 'BadOrder', 'PERMANENT', 'no', null, null, false), (7, 'Busy', 'AMBIGUOUS', null, repeat('s', 200), '7', true),
      (8, 'Other', 'AMBIGUOUS', null, null, null, false)
  $$,
  'each has the failure that it names, also that of a known task');
select is(
  array_agg(coalesce(x.reason, round(extract(epoch from d.due_at - t.created_at) / 60)::text) order by a.place),
  '{0,10,PERMANENT,0,PERMANENT,0,DEADLINE,1}', 'and waits or dies by it'
)
from answered a
join rdq.task t on t.id = a.id
left join rdq.due d on d.task_id = a.id
left join rdq.dead x on x.task_id = a.id;
select is(count(*), 1::bigint, 'the stack is stored once') from rdq.stack;

select array(
  select rdq.submit_many('q', '{h,h}', '{1,2}'::bytea[], null, array['{"error": {"detail": 1}}', '{"error": {"detail": 1.0}}']::jsonb[])
) as alike \gset
select is(array_agg(h.detail::text order by t.place), '{1,1.0}', 'failures that are only equal in value keep their own texts')
from unnest(:'alike'::uuid[]) with ordinality t (id, place), rdq.history(t.id) h;

select * from finish();
rollback;
