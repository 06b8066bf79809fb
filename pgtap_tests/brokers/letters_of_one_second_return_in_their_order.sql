begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(2);

-- Letters are a microsecond apart, and no real call takes in ten of them in less than ten microseconds.
select clock.advance('1 ms'), pg_temp.take(array(
  select pg_temp.letter(n::text, jsonb_build_object('failed_at', 1700000000, 'summary', jsonb_build_object('n', n::text))) from generate_series(b, b + 9) n
))
from generate_series(1, 21, 10) b;
select rdq.start_run('redrive', '{"queue": "billing"}', '{"slow_start": false}');
select is(array_agg((t.headers ->> 'n')::integer order by d.due_at, d.task_id), array(select generate_series(1, 30)), 'they are due in it')
from rdq.due d join rdq.task t on t.id = d.task_id;
select rdq.start_run('cancel', '{"queue": "billing"}');

select clock.advance('1 ms'), pg_temp.take(array(select pg_temp.letter(n::text, '{"failed_at": 1700000000}') from generate_series(b, b + 9) n))
from generate_series(31, 51, 10) b;
select rdq.start_run('redrive', '{"queue": "billing"}');
select is(array_agg(d.task_id order by d.due_at), array(select pg_temp.id(n::text) from generate_series(31, 40) n), 'and chosen in it') from rdq.due d;

select * from finish();
rollback;
