begin;
\ir ../../helpers/common.psql
select plan(10);

select rdq.create_queue(q.name, jsonb_build_object('max_payload_bytes', q.most))
from (values ('small', 5), ('q', 10), ('large', 20)) q (name, most);
create function pg_temp.dead(handler text, payload text) returns uuid
return rdq.submit('q', handler, payload, error => '{"class": "PERMANENT"}');
select pg_temp.dead('long', '{"a": 123}') as long, pg_temp.dead('long', '{"a": 456}') as other, pg_temp.dead('short', '12345') \gset

select throws_ok(format($$ select rdq.redrive(%L, to_queue => 'small') $$, :'long'), 'RD006',
  'the payload has 10 bytes; queue "small" accepts at most 5', 'a payload that stays must fit the new queue');
select throws_ok(format($$ select rdq.redrive(%L, '123456', to_queue => 'small') $$, :'long'), 'RD006', null, 'so must a new one');
select throws_ok(format($$ select rdq.redrive(%L, patch => '{"a": 1}', to_queue => 'small') $$, :'long'), 'RD006', null, 'and a patched one');
select alike(concat_ws(' ', e.code, e.message, e.hint), 'RD006 %for 2 of the dead letters%Raise max_payload_bytes to 10 %', f.name)
from unnest('{preview_run,start_run}'::text[]) f (name)
cross join lateral pg_temp.error_of(format($$ select rdq.%s('redrive', '{"queue": "q"}', '{"to_queue": "small"}') $$, f.name)) e;
select is((select count(*) from rdq.dead), 3::bigint, 'nothing was sent');

select is(done, 1::bigint, 'what just fits is sent')
from rdq.start_run('redrive', '{"queue": "q", "handler": "short"}', '{"to_queue": "small", "slow_start": false}');
select is(status, 'PENDING', 'the limit of the old queue does not count') from rdq.redrive(:'long', repeat('x', 20), to_queue => 'large');
select rdq.alter_queue('q', '{"max_payload_bytes": 1}');
select is(matched, 1::bigint, 'a queue takes back what it has accepted')
from rdq.preview_run('redrive', '{"queue": "q"}', '{"to_queue": "q"}');
select is(status, 'PENDING', 'one by one too') from rdq.redrive(:'other', to_queue => 'q');

select * from finish();
rollback;
