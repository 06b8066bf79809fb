begin;
\ir ../../helpers/common.psql
\ir ../../helpers/deaths.psql
select plan(44);

select pg_temp.die('a', 2);
select run_id from rdq.start_run('redrive', '{"queue": "a"}') \gset
select rdq.fail(c.task_id, c.claim_token, 'Again', error_class => 'PERMANENT') from rdq.claim('{a}', 'tester', 2) c;
select clock_timestamp() as between \gset
select pg_temp.die('a', 3), pg_temp.die('b', 1, 'v2', 'F');
select rdq.cancel(rdq.submit('b', 'g', 'x'));

create function pg_temp.agree(older text, newer text) returns text
language sql
return results_eq(
  format('select to_jsonb(r) from rdq.%s r', older),
  format($$select to_jsonb(r) - '{messages,other_messages,lanes,other_lanes,sampled}'::text[] from rdq.%s r$$, newer), older
);

select pg_temp.agree(format(c.older, format('%s => %L', f.key, f.value)), format(c.newer, jsonb_build_object(f.key, f.value)))
from (values
  ('dead_letters(%s)', 'dlq_list(%L)'), ('dead_letter_groups(%s)', 'dlq_groups(%L)'), ('dead_letter_timeline(%s)', 'dlq_timeline(%L)'),
  ($$dead_letter_totals('error_type', %s)$$, $$dlq_totals(%L, 'error_type')$$)
) c (older, newer)
cross join (values
  ('queue', 'a'), ('handler', 'g'), ('error_type', 'A*'), ('error_class', 'PERMANENT'), ('dead_reason', 'CANCELLED'),
  ('fingerprint', left(:'cause', 6)), ('since', :'between'), ('until', :'between'), ('redrive_id', :'run_id'), ('queue', null)
) f (key, value);

select pg_temp.agree(format('dead_letters(max_rows => 2, after => %L)', l.page), format('dlq_list(max_rows => 2, after => %L)', l.page))
from rdq.dead_letters(max_rows => 1) l;
select pg_temp.agree(format('dead_letter_groups(max_rows => 2, after => %L)', g.page),
  format('dlq_groups(max_rows => 2, after => %L)', g.page))
from rdq.dead_letter_groups(max_rows => 1) g;
select pg_temp.agree($$dead_letter_totals('handler', max_rows => 1)$$, $$dlq_totals('{}', 'handler', 1)$$);
select pg_temp.agree($$dead_letter_timeline(bucket => '1 day', max_rows => 2)$$, $$dlq_timeline('{}', '1 day', 2)$$);

select * from finish();
rollback;
