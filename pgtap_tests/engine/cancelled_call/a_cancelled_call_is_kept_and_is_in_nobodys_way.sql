begin;
\ir ../../helpers/common.psql
select plan(18);

select rdq.create_queue('chat');
select rdq.create_queue('q', '{"lane_order": "strict", "recover": true, "on_dead": {"queue": "chat", "handler": "h"}}');

create function pg_temp.call(name text, class text, key text default null, lane text default null, handler text default 'h')
returns text
language sql
return (rdq.hand_over(
  'q', handler, 'x', task_id => md5(name)::uuid, dedupe_key => key, lane => lane,
  error => case when class is not null then jsonb_build_object('type', 'E', 'class', class) end
)).outcome;

create function pg_temp.state_of(name text) returns text
language sql
return (select concat_ws(' ', t.status, t.dead_reason) from rdq.tasks t where t.task_id = md5(name)::uuid);

select pg_temp.call('head', 'CANCELLED', 'key', 'lane');
select is(pg_temp.state_of('head'), 'DEAD CANCELLED', 'it is a cancelled dead letter');
select is(pg_temp.call('head', 'CANCELLED', 'key', 'lane'), 'known', 'its submit can be repeated');
select is(pg_temp.call('next', null, 'key', 'lane'), 'new', 'it holds no key');
select is(pg_temp.call('third', 'CANCELLED', 'key'), 'new', 'it joins no task');
select is(array(select task_id from rdq.claim('{q}', 'w', 9)), array[md5('next')::uuid], 'it blocks no lane');
select rdq.tick();
select is_empty('select from rdq.recovering_tasks', 'recovery leaves it out');
select is_empty($$ select from rdq.tasks where queue = 'chat' $$, 'nobody is told');

select pg_temp.call(name, 'CANCELLED') from unnest('{failed,plain,archived,batch,redriven,other}'::text[]) name;
select rdq.archive(md5('archived')::uuid);
select rdq.redrive(md5('redriven')::uuid);
select rdq.cancel(md5('redriven')::uuid);
select is(pg_temp.call('failed', 'TRANSIENT'), 'new', 'a failed call with its id replaces it');
select is(pg_temp.call('plain', null), 'new', 'so does a submit');
select is(pg_temp.call('archived', 'TRANSIENT'), 'new', 'also in the archive');
select count(*) from rdq.submit_many('q', jsonb_build_array(
  jsonb_build_object('handler', 'h', 'payload', 1),
  jsonb_build_object('handler', 'h', 'payload', 2, 'task_id', md5('batch')::uuid)
));
select is(array_agg(distinct pg_temp.state_of(name)), '{PENDING}', 'these will run, as will one of a batch')
from unnest('{failed,plain,archived,batch}'::text[]) name;
select is(count(*), 4::bigint, 'the audit keeps each') from rdq.audit where reason like '%cancelled call%';

select is(pg_temp.call('redriven', 'TRANSIENT'), 'known', 'one that was redriven is not replaced');
select throws_ok($$ select pg_temp.call('other', null, handler => 'g') $$, 'RD011', null, 'nor one of other work');
select is(pg_temp.call('failed', 'CANCELLED'), 'known', 'a cancelled call does not end the task of its id');
select rdq.cancel(md5('failed')::uuid);
select is(pg_temp.call('failed', 'TRANSIENT'), 'known', 'what an operator has cancelled stays so');

select count(*) as told from rdq.tasks where queue = 'chat' \gset
select rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select pg_temp.call('doubt', 'CANCELLED');
select is(pg_temp.state_of('doubt'), 'DEAD CANCELLED', 'where a person must settle each doubt');
select is(count(*), :told + 1::bigint, 'on_dead is told') from rdq.tasks where queue = 'chat';

select * from finish();
rollback;
