begin;
select plan(19);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"max_attempts": 1}');
select rdq.create_queue('other');
select rdq.submit('q', 'h', 'x') from generate_series(1, 7);
select rdq.submit('other', 'h', 'x');
select array_agg(task_id order by queue desc) as ids, array_agg(claim_token order by queue desc) as tokens
from rdq.claim('{q,other}', 'tester', 16) \gset
select repeat(E'  File "a.py", line 1, in f\n', 5) as frames \gset

select throws_ok(
  format(
    $$ select rdq.report(%L, %L, array['null', '{"stack": "s"}', '2', '[2, {}]', '{}', %L, '{"stack": "s"}', 'null']::jsonb[]) $$,
    :'ids', :'tokens', format('[%s, {}]', w.number)
  ),
  'RD002', 'failures[6] cannot name that stack: there is no earlier object with a stack at its position', 'it cannot name ' || w.what
)
from (values
  ('1', 'a success'), ('3', 'a number'), ('4', 'one that names a stack'), ('5', 'one without a stack'), ('6', 'itself'),
  ('7', 'a later failure'), ('0', 'nothing'), ('1e30', 'what no array has'), ('2.4', 'a fraction'), ('"2"', 'a text'), ('null', 'null')
) w (number, what);

select throws_ok(
  format($$ select rdq.report((%L::uuid[])[:2], (%L::uuid[])[:2], %L) $$, :'ids', :'tokens', array[w.first, w.second]),
  'RD002', w.complaint, w.what
)
from (values
  ('{"stack": "s"}'::jsonb, '[1, {"stack": "t"}]'::jsonb, 'failures[2] cannot name that stack: it has one of its own', 'nor have two stacks'),
  ('{"stack": "s"}', '[1, {}, 1]', 'failures[2] is not an object: array', 'nor a third element'),
  ('{"stack": "s"}', '[1, {"class": "BAD"}]', 'failures[2].class is unknown: BAD', 'it is checked like any failure'),
  (
    jsonb_build_object('message', 'a', 'stack', repeat('a', 60000)), jsonb_build_array(1, jsonb_build_object('message', repeat('b', 100000))),
    'failures[2] cannot name that stack: it has more than 60 KiB, with one of the two messages', 'a stack of gigabytes is not made'
  ),
  (
    jsonb_build_object('stack', repeat('a', 300000)), '[1, {}]',
    'failures[2] cannot name that stack: it has more than 60 KiB, with one of the two messages', 'and one that was cut is not named'
  )
) w (first, second, complaint, what);

select is(array_agg(r.stale), '{t,f,f,f,f,f,f,f}', 'the refusals have lost no claim')
from rdq.report(:'ids', gen_random_uuid() || (:'tokens'::uuid[])[2:], array[
  jsonb_build_object('type', 'A', 'message', 'no 1', 'stack', :'frames' || 'A: no 1', 'detail', 1),
  '[1, {"type": "B", "message": "no 2"}]', '2', '[1.0, {"rdq_stack": 4}]', '{"stack": 1}', '{"rdq_stack": 1}', null, '[1, {"message": "no 8"}]'
]::jsonb[]) r;
select pg_temp.rows_are(
  format(
    $$
      select h.error_type, h.message, replace(h.stack, %L, '...'), h.detail
      from unnest(%L::uuid[]) with ordinality t (id, place), rdq.history(t.id) h
      where h.outcome = 'FAILED'
      order by t.place
    $$,
    :'frames', :'ids'
  ),
  $$
    values
      ('B', 'no 2', '...A: no 2', null::jsonb), ('B', 'no 2', '...A: no 2', null), (null, null, '...A: ', null), (null, null, '1', null),
      (null, null, null, null), (null, 'no 8', '...A: no 8', null)
  $$,
  'only the stack is taken over, also from a stale report or another queue; a stack that is a number is text');
select is(count(*), 2::bigint, 'each queue has the template once') from rdq.stack s where rdq._is_template_key(s.key);

select * from finish();
rollback;
