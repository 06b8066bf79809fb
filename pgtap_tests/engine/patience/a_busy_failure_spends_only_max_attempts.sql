begin;
\ir ../../helpers/patience.psql
select plan(31);

select is(pg_temp.to_the_end(pg_temp.new_task(), failure), ends, name)
from (
  values
    ('a 429', '{"raised": [[{"status": 429}]]}', 'EXHAUSTED after 8'),
    ('as a cause', '{"raised": [[{"codes": ["e3q8"]}, {"codes": ["40P01"]}]]}', 'EXHAUSTED after 8'),
    ('AWS throttles with a 400', '{"raised": [[{"status": 400, "codes": ["Throttling"]}]]}', 'EXHAUSTED after 8'),
    ('SMTP''s 451', '{"raised": [[{"reply": 451}]]}', 'EXHAUSTED after 8'),
    ('a 529 that decides the class', '{"chains": [[{"status": 529}]], "raised": [[{"status": 529}]]}', 'EXHAUSTED after 8'),
    ('what the worker knows', '{"raised": [[{"status": 500, "busy": true}]]}', 'EXHAUSTED after 8'),
    ('a whole group', '{"raised": [[{"status": 503}], [{"reply": 421}]]}', 'EXHAUSTED after 8'),
    ('not HTTP''s 451', '{"raised": [[{"status": 451}]]}', 'AMBIGUOUS after 5'),
    ('not a vendor''s 40001', '{"raised": [[{"status": 400, "codes": ["40001"]}]]}', 'AMBIGUOUS after 5'),
    ('not a 500 around a 429', '{"raised": [[{"status": 500}, {"status": 429}]]}', 'AMBIGUOUS after 5'),
    ('not half a group', '{"raised": [[{"status": 429}], []]}', 'AMBIGUOUS after 5'),
    ('not a hint', '{"hints": [{"status": 429}]}', 'AMBIGUOUS after 5'),
    ('not with a named class', '{"class": "AMBIGUOUS", "raised": [[{"status": 429}]]}', 'AMBIGUOUS after 5'),
    ('not if the worker says no', '{"raised": [[{"status": 429, "busy": false}]]}', 'AMBIGUOUS after 5'),
    ('not what is malformed', '{"raised": [429, {"status": 429}, [[]], ["429"]]}', 'AMBIGUOUS after 5'),
    ('not by a reported mark', '{"detail": {"rdq_busy": true, "rdq_progress": true}}', 'AMBIGUOUS after 5'),
    ('not by a detail that looks like one', '{"detail": ["rdq_busy", "rdq_progress"]}', 'AMBIGUOUS after 5')
) t (name, failure, ends);

select is(
  array(select n from generate_series(200, 599) n where rdq._says_busy(jsonb_build_object('reply', n))),
  array(select generate_series(400, 499)), 'every 4xx of SMTP is busy, and no other reply'
);
select is_empty($$
  select code, status
  from (
    values
      ('throttlingException', null, true), ('THROTTLING', 400, true), ('serviceUnavailableException', null, true),
      ('overloaded_error', null, true), ('overloaded_error', 500, false), ('api_error', null, false),
      ('TransactionConflictException', 400, true), ('TransactionConflict', 400, true),
      ('TransactionCanceledException', 400, false), ('ConditionalCheckFailed', 400, false),
      ('idempotency_key_in_use', 409, true), ('53300', null, true), ('57P03', null, true), ('53300', 400, false),
      ('ER_CON_COUNT_ERROR', null, true), ('57P01', null, false), ('08006', null, false), ('28P01', null, false)
  ) t (code, status, is_busy)
  where (rdq._says_busy(jsonb_build_object('status', status, 'codes', array[code])) is true) <> is_busy
$$, 'a code is busy if its service has refused for now');

select pg_temp.new_task() as id \gset
select from pg_temp.attempt(:'id', '{"raised": [[{"status": 429}]], "detail": {"order": 7}}');
select is((select error_class from rdq.history(:'id')), 'AMBIGUOUS', 'the class stays');
select is((select detail from rdq.history(:'id')), '{"order": 7, "rdq_busy": true}', 'and so does the detail');
select is((select attempt_limit || limit_reason from rdq.attempt_limit(:'id')), '8EXHAUSTED', 'the end is foretold');
select pg_temp.attempt(:'id', jsonb_build_object('raised', '[[{"status": 429}]]'::jsonb, 'detail', jsonb_build_object('a', repeat('x', size)))::text)
from unnest('{16375, 300000}'::integer[]) size;
select is(
  array(select coalesce(length(detail ->> 'a'), 0) || (detail ->> 'rdq_busy') from rdq.history(:'id') where attempt_no > 1),
  '{16375true, 0true}', 'the mark cuts no detail that fits, and outlasts a cut'
);
select is(pg_temp.to_the_end(:'id', 'timeout'), 'AMBIGUOUS after 8', 'busy failures leave the other limit whole');

select pg_temp.new_task() as id \gset
select from pg_temp.attempt(:'id', jsonb_build_object(
  'retry_after', to_char((clock_timestamp() + '3 hours') at time zone 'UTC', 'Dy, DD Mon YYYY HH24:MI:SS "GMT"')
)::text);
select is(
  (select date_trunc('hour', next_attempt_at - clock_timestamp() + '1 minute') from rdq.tasks where task_id = :'id'),
  '3 hours', 'a service may name the date on which to come again'
);

\set key_in_use '{"type": "E", "raised": [[{"status": 409, "codes": ["idempotency_key_in_use"]}]]}'
select pg_temp.new_task() as id \gset
select is(pg_temp.to_the_end(:'id', :'key_in_use'), 'EXHAUSTED after 8', 'a key that is in use is busy');
select ok(rdq._may_have_happened(d), 'but the request that uses it may succeed') from rdq.dead d where d.task_id = :'id';

select from rdq.alter_queue('q', '{"error_rules": [{"match": "E", "class": "AMBIGUOUS"}]}');
select is(pg_temp.to_the_end(pg_temp.new_task(), 'busy'), 'AMBIGUOUS after 5', 'a rule has named the class');
select from rdq.alter_queue('q', '{"error_rules": null, "ambiguous_attempts": 4}');
select is(pg_temp.to_the_end(pg_temp.new_task(), 'busy'), 'AMBIGUOUS after 4', 'a lowered limit counts every failure');
select from rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select is(pg_temp.to_the_end(pg_temp.new_task(), 'busy'), 'AMBIGUOUS after 1', 'and 1 repeats nothing');
select is(pg_temp.to_the_end(pg_temp.new_task(), :'key_in_use'), 'AMBIGUOUS after 1', 'whatever the code');

select * from finish();
rollback;
