begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(20);

select rdq.create_queue('q', '{"redact": ["$.card"]}'), rdq.create_queue('r');
select pg_temp.create_role(c, '{q}') from unnest('{viewer,inspector,admin}'::text[]) c;
select rdq.submit(q, 'h', '{"item": "kettle", "card": "secret"}'::json, '{"tenant": "acme"}', dedupe_key => 'key',
    error => jsonb_build_object('class', 'PERMANENT', 'type', 'GoneError', 'message', repeat('.', 300) || '410 for good')),
  rdq.submit(q, 'h', 'waiting', dedupe_key => 'key')
from unnest('{q,r}'::text[]) q;
select task_id, fingerprint from rdq.dlq_list('{"queue": "q"}') \gset
select run_id from rdq.start_run('redrive', '{"queue": "q", "handler": "none"}', '{"slow_start": false}') \gset

create function pg_temp.finds(capability text, term text) returns text
language sql
return pg_temp.as_role('rdq_test_' || capability, format($$
  select string_agg(concat_ws(' ', h ->> 'queue', h ->> 'kind', h ->> 'found_in'), ', ')
  from rdq.search(%L) s, jsonb_array_elements(s.hits) h $$, term));

select is(pg_temp.finds('viewer', left(:'task_id', 28)), 'q task id', 'the beginning of an id');
select is(pg_temp.finds('viewer', right(:'task_id', 8)), 'q task id', 'its end');
select is(pg_temp.finds('viewer', d.task_id::text), '', 'but none of a hidden queue') from rdq.dlq_list('{"queue": "r"}') d;
select is(pg_temp.finds('viewer', :'run_id'), 'q redrive id', 'a redrive');
select is(pg_temp.finds('viewer', :'fingerprint'), 'q cause fingerprint', 'a fingerprint');
select is(pg_temp.finds('viewer', left(:'fingerprint', 4)), 'q cause fingerprint', 'its beginning');
select is(pg_temp.finds('viewer', 'key'), 'q task dedupe_key, q task dedupe_key', 'the key of a live and of a dead task');
select is(pg_temp.finds('viewer', 'tenant=acme'), 'q task header', 'a header');
select is(pg_temp.finds('viewer', 'GoneErr'), 'q task error_type', 'the type of the last error');
select is(pg_temp.finds('admin', '410 for'), 'q task message', 'any part of its message');
select is(pg_temp.finds('viewer', 'kettle'), '', 'a viewer finds nothing in payloads');
select is(pg_temp.finds('inspector', 'kettle'), 'q task payload', 'an inspector does');
select is(pg_temp.finds('inspector', 'secr'), '', 'but not what is redacted');
select is(pg_temp.finds('admin', 'secr'), 'q task payload', 'which an admin finds');
select is(pg_temp.as_role('rdq_test_viewer', $$ select (tasks_read, payloads_read, page) from rdq.search('x') $$), '(1,0,)',
  'hidden tasks are not counted');
select is(s.hits #>> '{0,found_in}', 'payload', 'tasks of another status can be read') from rdq.search('wait', 'r', 'PENDING') s;
select throws_ok($$ select rdq.search('') $$, 'RD002', null, 'an empty term is refused');

select pg_temp.write_dead('r', 1100);
select ok(s.tasks_read <= 1000 and s.page is not null, 'it reads a limited number of tasks') from rdq.search('kettle') s;
select count(rdq.submit('r', 'h', repeat('x', 70000), error => '{"class": "PERMANENT"}')) from generate_series(1, 130);
select ok(s.tasks_read <= 128 and s.payloads_cut = s.tasks_read, 'and of bytes, and says what it cut') from rdq.search('kettle') s;
create temporary table step as
with recursive step as (
  select s.* from rdq.search('kettle') s
  union all
  select s.* from step p, rdq.search('kettle', after => p.page) s where p.page is not null
)
select * from step;
select is(array[sum(tasks_read), sum(jsonb_array_length(hits))], '{1232,2}', 'going on, it reads each task once') from step;

select * from finish();
rollback;
