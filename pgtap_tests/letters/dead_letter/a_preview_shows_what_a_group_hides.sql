begin;
\ir ../../helpers/common.psql
\ir ../../helpers/partners.psql
select plan(18);

create function pg_temp.shown(entries jsonb) returns text[]
language sql
return array(select concat_ws(' ', e ->> 'count', e ->> 'message', e ->> 'lane') from jsonb_array_elements(entries) e);

select * from rdq.dlq_groups() \gset
select is(pg_temp.shown(:'messages'),
  array['105 Client error ''410 Gone'' for url <*>', '23 Client error ''422 Unprocessable Entity'' for url <*>'],
  '23 of one answer are seen among 105 of another, although no two messages are equal');
select is(pg_temp.shown(:'lanes'), '{105 acme, 8 globex, 6 hooli, 5 initech, 4 umbrella}', 'so are their lanes');
select is(array[:count, :sampled, :other_messages, :other_lanes], '{128,128,0,0}', 'and that is all');
select alike(:'messages'::jsonb #>> '{1,example}', '%422%https://globex.test/orders/1050', 'a form has a whole message as its example');
select is(array[p.groups #> '{0,messages}', p.groups #> '{0,lanes}'], array[:'messages', :'lanes']::jsonb[], 'a dry run shows the same')
from rdq.preview_run('purge', '{"queue": "hooks"}') p;

select pg_temp.refuse('lane ' || n, 1, repeat(n::text, 3)) from generate_series(1, 6) n;
select is(array[g.count, g.other_messages, g.other_lanes], '{134,3,6}', 'what is not among the five most frequent is counted')
from rdq.dlq_groups() g;

select is(pg_temp.shown(rdq._frequent_messages('{order 1 failed, order 2 failed, order 2 failed}'::text[] || null::text)),
  '{2 order 2 failed, 1 order 1 failed, 1}', 'few messages are shown as they are');
select is(
  pg_temp.shown(rdq._frequent_messages(array_agg(format('{"id":%s,"status":%s,"retry":false}', n, case when n = 7 then 422 else 410 end)))),
  array['999 <*> "status":410,"retry":false}', '1 {"id":7,"status":422,"retry":false}'], 'one in a thousand is seen')
from generate_series(1, 1000) n;
select is(
  pg_temp.shown(rdq._frequent_messages(array_agg(case when n > 800 then 'HTTP 422 from a' else 'HTTP 410 from ' || n % 20 end))),
  array['800 HTTP 410 from <*>', '3 HTTP 422 from a'], 'and is not crowded out by twenty wordings of the other')
from generate_series(1, 803) n;
select is(
  pg_temp.shown(rdq._frequent_messages(array_agg(format(E'410 Gone for url http://a/%s\nFor more', case when n > 26 then n % 4 else n + 9 end)))),
  array['37 410 Gone for url <*> For more'], 'a URL that repeats is counted in its form, which keeps the word after a line break')
from generate_series(1, 37) n;
select is(
  pg_temp.shown(rdq._frequent_messages(array_agg('it failed with ' || case when n > 9 then '422' when n > 6 then 'timeout' else 'x' || n end))),
  array['6 it failed with <*>', '4 it failed with 422', '3 it failed with timeout'], 'but not a status or a plain word')
from generate_series(1, 13) n;
select is(pg_temp.shown(rdq._frequent_messages('{a,b,b}', '{9.6,1,1}')), '{10 a, 2 b}', 'a sample may have weights');

select clock_timestamp() as seen_at \gset
select pg_temp.refuse('hooli', 2, 'later');
select is(p.done, 6::bigint, 'what died after the preview is not deleted')
from rdq.start_run('purge', '{"lane": "hooli"}', jsonb_build_object('seen_at', :'seen_at')) p;
select is(p.done, 0::bigint, 'nor by a second purge')
from rdq.start_run('purge', '{"lane": "hooli"}', jsonb_build_object('seen_at', :'seen_at')) p;
select is(r.done, 0::bigint, 'nor sent')
from rdq.start_run('redrive', '{"lane": "hooli"}', jsonb_build_object('seen_at', :'seen_at', 'slow_start', false)) r;
select throws_ok($$ select rdq.start_run('purge', '{"lane": "acme"}', '{"seen_count": 104}') $$, 'RD004', null,
  'a purge takes no more than was shown');

insert into rdq.dead (task_id, queue, handler, life, dead_at, reason, fingerprint, message)
select gen_random_uuid(), 'mails', 'h', 0, now() - n * interval '1 second', 'PERMANENT', repeat('b', 16),
  case when n <= 3 then 'new' when n > 11998 then 'old' else 'usual' end
from generate_series(1, 12000) n;
select is(array(select concat_ws(' of ', g.sampled, g.count) from rdq.dlq_groups() g), '{9870 of 12000, 130 of 130}',
  'a large group says how much of it was read, and leaves enough for a small one');
select is(pg_temp.shown(g.messages), '{9995 usual, 3 new, 2 old}', 'it is read from both ends') from rdq.dlq_groups('{"queue": "mails"}') g;

select * from finish();
rollback;
