begin;
select plan(8);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"error_rules": [{"match": "Bad*", "class": "PERMANENT"}]}');
select repeat(E'  File "a.py", line 1, in f\n', 5) as frames \gset

select throws_like(
  format($$ select rdq.submit_many('q', '{h,h,h}', '{1,2,3}'::bytea[], null, %L) $$,
    array[null, '{"error": {"stack": "s"}}', format('{"error": %s}', w.error)]),
  w.complaint, w.what
)
from (values
  ('[1, {}]', 'tasks[2]: error cannot name that stack: there is no earlier object%', 'an error cannot name a task without one'),
  ('[3, {}]', 'tasks[2]: error cannot name that stack: there is no earlier object%', 'nor its own task'),
  ('[2, {"at": "never"}]', 'tasks[2]: %', 'and is checked like any other')
) w (error, complaint, what);
select throws_ok($$ select rdq.submit('q', 'h', 'x', error => '[1, {}]') $$, 'RD002', 'error is not an object: array', 'a single submit names none');

select rdq.submit('q', 'h', 'x', error => '{"rdq_stack": "none", "class": "PERMANENT"}') as single \gset
select is(h.stack, null, 'the key that rdq uses inside means nothing in a single submit') from rdq.history(:'single') h;
select is(rdq._failure_of('{"error": {"rdq_stack": 1}}'), '{}', 'or in the letter of a broker');

select rdq.submit('q', 'h', '', task_id => '00000000-0000-0000-0000-000000000001');
create temporary table answered as
select a.*
from rdq.hand_over_many('q', array_fill('h'::text, '{4}'), array_fill(''::bytea, '{4}'), null, array[
  jsonb_build_object('task_id', '00000000-0000-0000-0000-000000000001', 'error', jsonb_build_object(
    'type', 'Busy', 'message', 'no 1', 'stack', :'frames' || 'E: no 1'
  )),
  '{"error": [1, {"type": "BadOrder", "message": "no 2"}], "dedupe_key": "k"}', '{"dedupe_key": "k"}',
  '{"error": [1, {"type": "Busy", "message": "no 4"}]}'
]::jsonb[]) with ordinality a (id, outcome, place);

select is(array_agg(a.outcome order by a.place), '{known,new,new,new}', 'its own type decides that a task dies at once, and takes no key')
from answered a;
select is(array_agg(h.stack order by a.place), array[:'frames' || 'E: no 2', :'frames' || 'E: no 4'], 'the stack of a known task can be named')
from answered a, rdq.history(a.id) h;

select * from finish();
rollback;
