begin;
\ir ../../helpers/common.psql
select plan(5);

select rdq.create_queue('q');
create temporary table answered as
select row_number() over () as place, a.id
from rdq.submit_many('q', '[
  {"handler": "h", "payload": "1", "dedupe_key": "k", "error": {"class": "PERMANENT"}},
  {"handler": "h", "payload": "2", "dedupe_key": "k"},
  {"handler": "h", "payload": "3", "dedupe_key": "k"}
]') a (id);

select pg_temp.rows_are(
  $$ select min(a.place) over (partition by a.id)::integer, t.status from answered a join rdq.tasks t on t.task_id = a.id order by a.place $$,
  $$ values (1, 'DEAD'), (2, 'PENDING'), (2, 'PENDING') $$,
  'the second is new, the third joins it');
select is(rdq.submit('q', 'h', 'x', dedupe_key => 'k'), a.id, 'and so does the next call') from answered a where a.place = 2;
select is(count(*), 2::bigint, 'there are two tasks') from rdq.task;

select is(count(distinct m.id), 1000::bigint, 'of a thousand with one key that are dead at once, each is a task')
from rdq.submit_many('q', (
  select jsonb_agg('{"handler": "h", "payload": {}, "dedupe_key": "d", "error": {"class": "PERMANENT"}}'::jsonb)
  from generate_series(1, 1000)
)) m (id);
select is(count(*), 1000::bigint, 'and a dead letter') from rdq.tasks t where t.dedupe_key = 'd' and t.status = 'DEAD';

select * from finish();
rollback;
