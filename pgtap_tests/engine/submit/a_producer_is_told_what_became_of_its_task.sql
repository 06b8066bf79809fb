begin;
select plan(9);

select rdq.create_queue('q', '{"max_payload_bytes": 100}');
select gen_random_uuid() as id, gen_random_uuid() as twice \gset

select is(rdq.max_payload_bytes('q'), 100, 'the limit can be asked for');
select is(outcome, 'new', 'a plain task') from rdq.hand_over('q', 'h', 'x');
select is(outcome, 'new', 'with an id and a key') from rdq.hand_over('q', 'h', 'x', task_id => :'id', dedupe_key => 'k');
select is(outcome, 'known', 'the same again') from rdq.hand_over('q', 'h', 'x', task_id => :'id', dedupe_key => 'k');
select is(outcome || task_id, 'joined' || :'id', 'only the key') from rdq.hand_over('q', 'h', 'y', dedupe_key => 'k');

select is(array_agg(outcome), '{new,new}', 'a plain batch') from rdq.hand_over_many('q', '{h,h}', '{x,y}');
select is(array_agg(outcome), '{new,known,joined,new,known}', 'a mixed batch')
from rdq.hand_over_many('q', '{h,h,h,h,h}', '{x,x,x,x,x}', options => array[
  null, jsonb_build_object('task_id', :'id'), '{"dedupe_key": "k"}',
  jsonb_build_object('task_id', :'twice'), jsonb_build_object('task_id', :'twice')
]);
select is(array_agg(outcome), '{new,new,joined}', 'the first holder of the key dies in the same call')
from rdq.hand_over_many('q', '{h,h,h}', '{x,x,x}', options => array[
  '{"dedupe_key": "d", "error": {}, "give_up_at": "2000-01-01T00:00Z"}', '{"dedupe_key": "d"}', '{"dedupe_key": "d"}'
]::jsonb[]);
select throws_ok($$ select rdq.hand_over_many('q', '{h,h}', '{x,null}') $$, 'RD002', 'tasks[1]: payload is null');

select * from finish();
rollback;
