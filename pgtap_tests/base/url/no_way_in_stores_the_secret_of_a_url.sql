begin;
\ir ../../helpers/common.psql
\ir ../../helpers/brokers.psql
select plan(6);

create function pg_temp.failure(key text, path text default '/x', frames integer default 9) returns jsonb
language sql
return (
  select jsonb_build_object(
    'type', 'HTTPError', 'message', message, 'class', 'PERMANENT',
    'stack', repeat(E'  File "shop.py", line 3, in ship\n', frames) || 'HTTPError: ' || message || E'\n'
  )
  from concat('no answer from https://a.example', path, '?key=', key) message
);

create function pg_temp.claimed(out task_id uuid, out claim_token uuid)
language sql
as $$
  select rdq.submit('work', 'ship', '');
  select * from pg_temp.claim_one('work');
$$;

select rdq.create_queue('work'), rdq.create_queue('named');
\set url 'https://kim:s3cret@a.example/x?key=s3cret'

select rdq.fail(task_id, claim_token, 'E', :'url', :'url', jsonb_build_array(:'url'), 'PERMANENT')
from pg_temp.claimed();
select rdq.report(array[task_id], array[claim_token], array[jsonb_build_object('chains', jsonb_build_array(
  jsonb_build_array(jsonb_build_object('status', 302, 'body', :'url', 'headers', jsonb_build_object('Location', :'url')))
))])
from pg_temp.claimed();
select rdq.release(array[task_id], array[claim_token], :'url', '1 hour') from pg_temp.claimed();
select * from pg_temp.claimed() \gset
select rdq.save_result(:'task_id', :'claim_token', null, :'url');
select rdq.snooze(:'task_id', :'claim_token', '1 hour', :'url');
select rdq.submit('work', 'ship', '', error => pg_temp.failure('s3cret'));
select pg_temp.take('first', jsonb_build_object('error', pg_temp.failure('s3cret')));
select pg_temp.take('second', jsonb_build_object('error', pg_temp.failure('s3cret') - 'class' || '{"type": "Timeout"}'));
select rdq.source_problem('billing', :'url');

create temp view kept as
select concat(a.message, rdq._stack(a), a.detail) as content from rdq.attempt a
union all select d.message from rdq.dead d where d.message is not null
union all select s.problem from rdq.source s
union all select s.problem from rdq.saved_value s;

select is((select count(*) from rdq.attempt), 7::bigint, 'each way has stored its error');
select is_empty(
  $$ select * from kept where content like '%s3cret%' or content not like '%?key=***%' $$, 'without the secret'
);

-- The last two stacks are long enough for a template only with their secrets.
create temp table sent as
select row_number() over () as place, v.*
from (
  values
    ('one', '/a', 9, null), ('two', '/a', 9, null), ('three', '/a', 9, 1), ('four', '/b', 9, 1),
    (repeat('k', 99), '/c', 0, null), ('six', '/d', 0, 5)
) v (key, path, frames, named);
create temp table stored as
select s.place, s.task_id
from rdq.submit_many('named', (
  select jsonb_agg(jsonb_build_object('handler', 'ship', 'payload', '', 'error', case
    when named is null then failure else jsonb_build_array(named, failure - 'stack')
  end) order by place)
  from sent, pg_temp.failure(key, path, frames) failure
)) with ordinality s (task_id, place);

select results_eq(
  $$ select rdq._stack(a) collate "default" from stored join rdq.attempt a using (task_id) order by place $$,
  $$ select pg_temp.failure('***', path, frames) ->> 'stack' from sent order by place $$,
  'each stack of a batch has its own message, also a named one'
);
select is((select count(*) from rdq.stack where queue = 'named'), 1::bigint, 'and the long ones are stored once');
select results_eq(
  $$ select d.fingerprint collate "default" from stored join rdq.dead d using (task_id) order by place $$,
  $$ select rdq._single_fingerprint('ship', 'HTTPError', failure ->> 'message', failure ->> 'stack', null)
     from sent, pg_temp.failure(key, path, frames) failure order by place $$,
  'the fingerprints are those of the errors as they were sent'
);
select is(
  rdq._kept_detail('{"rdq_cause": "/x?page=1", "url": "/x?page=1"}'), '{"rdq_cause": "/x?page=1", "url": "/x?page=***"}',
  'and the name of a cause stays, because it makes the fingerprint'
);

select * from finish();
rollback;
