begin;
\ir ../../helpers/common.psql
select plan(26);

select rdq.create_queue('q', '{"give_up_after": "1 hour", "max_payload_bytes": 10}');

create temporary table answered as
select row_number() over () as place, a.id
from rdq.submit_many('q', '{a,b,c}', array['one', '', E'\\000\\377']::bytea[]) a (id);
select pg_temp.rows_are(
  $$ select t.handler, t.payload, t.content_type from answered a cross join rdq._task(a.id) t order by a.place $$,
  $$
    values
      ('a', 'one'::bytea, 'application/octet-stream'), ('b', '', 'application/octet-stream'),
      ('c', E'\\x00ff', 'application/octet-stream')
  $$,
  'an id for each payload, in their order');
select is(count(*), 3::bigint, 'each waits, with the deadline of the queue')
from rdq.tasks t
where t.status = 'PENDING' and t.give_up_at = t.created_at + interval '1 hour';
select is(count(*), 3::bigint, 'a worker gets them') from rdq.claim('{q}', 'w', 10);

truncate answered;
insert into answered
select row_number() over (), a.id
from rdq.submit_many('q', '{a,b,c}', array['{}', '<a/>', 'é']::text[], array['application/json', 'text/xml', null]) a (id);
select pg_temp.rows_are(
  $$ select t.payload, t.content_type from answered a cross join rdq._task(a.id) t order by a.place $$,
  $$
    values
      ('{}'::bytea, 'application/json'), ('<a/>', 'text/xml'), (convert_to('é', 'UTF8'), 'text/plain; charset=utf-8')
  $$,
  'text, with content types of any kind');

truncate answered;
insert into answered
select row_number() over (), a.id
from rdq.submit_many('q', '{a,b,c}', array['1', '2', '3']::bytea[], null, array[
  '{"dedupe_key": "k", "max_attempts": 3, "headers": {"traceparent": "00"}}', null, 'null'
]::jsonb[]) a (id);
select pg_temp.rows_are(
  $$
    select t.handler, t.payload, t.content_type, t.dedupe_key, t.max_attempts, t.headers
    from answered a
    cross join rdq._task(a.id) t
    order by a.place
  $$,
  $$
    values
      ('a', '1'::bytea, 'application/octet-stream', 'k', 3, '{"traceparent": "00"}'::jsonb),
      ('b', '2', 'application/octet-stream', null, null, '{}'), ('c', '3', 'application/octet-stream', null, null, '{}')
  $$,
  'options are the parameters of submit');
select is(a.id, (select b.id from answered b where b.place = 1), 'a key leads to the task that has it')
from rdq.submit_many('q', '{a}', array['9']::bytea[], null, array['{"dedupe_key": "k"}']::jsonb[]) a (id);

select is(count(*), 0::bigint, 'empty arrays have no answer') from rdq.submit_many('q', '{}', '{}'::bytea[]);

select array(
  select rdq.submit_many('q', '{a,b,c}', '{1,2,3}'::bytea[], null, array['{"error": {"stack": "s"}}', null, '{"error": {"type": "E"}}']::jsonb[])
) as failed \gset
select is(array_agg(coalesce(h.stack, h.error_type) order by t.place), '{s,null,E}', 'an error in the options is attempt 1 of its own task')
from unnest(:'failed'::uuid[]) with ordinality t (id, place)
left join rdq.history(t.id) h on true;

select pg_temp.stored() as before \gset
create temporary table sample (call text, code text, named text);
insert into sample values
  ($$ '{a,B}', array['x', 'y']::bytea[] $$, 'RD002', 'tasks[1]: %handler%'),
  ($$ '{a,null}', array['x', 'y']::bytea[] $$, 'RD002', 'tasks[1]: %handler%'),
  ($$ '{a,b}', array['x', null]::bytea[] $$, 'RD002', 'tasks[1]: %payload%'),
  ($$ '{a,b}', array['x', '12345678901']::text[] $$, 'RD006', 'tasks[1]: %11 bytes%'),
  ($$ '{a,b}', array['x', 'y']::text[], array['text/html', ''] $$, 'RD002', 'tasks[1]: %content_type%'),
  ($$ '{a,a}', array['x', 'y']::bytea[], array[null, E'a\nb'] $$, 'RD002', 'tasks[1]: %content_type%'),
  ($$ '{a}', array['x']::text[], null, array['{"max_attempts": 0}']::jsonb[] $$, 'RD002', 'tasks[0]: %max_attempts%'),
  ($$ '{a}', array['x']::text[], null, array['5']::jsonb[] $$, 'RD002', 'tasks[0]: %object%'),
  ($$ '{a,b}', array['x', 'y']::text[], null, array[null, '{"error": {"class": "ODD"}}']::jsonb[] $$, 'RD002', 'tasks[1]: error.class%'),
  ($$ '{a,b}', array['x', 'y']::text[], null, array['{"error": {}}', '{"error": 2}']::jsonb[] $$, 'RD002', 'tasks[1]: error is not%'),
  ($$ '{a,b}', array['x', 'y']::text[], null, array['{"error": null}', '{"error": {"at": "x"}}']::jsonb[] $$, 'RD002', 'tasks[1]: error.at%'),
  ($$ '{a,b,c}', array['x', 'y', 'z']::text[], '{application/json}' $$, 'RD002', '%payloads 3, content_types 1,%'),
  ($$ '{a}', array[null]::bytea[], null, array['{"payload": "x"}']::jsonb[] $$, 'RD002', 'options has a key%'),
  ($$ '{null}', array['x']::text[], null, array['{"handler": "a"}']::jsonb[] $$, 'RD002', 'options has a key%'),
  ($$ '{a,b}', array['x']::bytea[] $$, 'RD002', 'handlers has 2 elements, payloads 1,%'),
  ($$ null, array['x']::bytea[] $$, 'RD002', 'handlers has no elements%'),
  ($$ '{a}', array['x']::bytea[], '{}' $$, 'RD002', '%content_types 0,%');
select ok(e.code = s.code and e.message like s.named, s.call || ' is refused: ' || e.message)
from sample s
cross join pg_temp.error_of(format('select rdq.submit_many(%L, %s)', 'q', s.call)) e;
select is(pg_temp.stored(), :'before', 'all or nothing');

select * from finish();
rollback;
