begin;
\ir ../../helpers/deaths.psql
select plan(6);

select pg_temp.die('a', 2), pg_temp.die('a', 1, 'v1', 'F'), pg_temp.die('b', 1, 'v1', 'G');
select results_eq(
  $$
    with recursive seen as (
      select * from rdq.dlq_groups(max_rows => 1)
      union all
      select g.* from seen s cross join lateral rdq.dlq_groups(max_rows => 1, after => s.page) g
    )
    select * from seen limit 9
  $$,
  'select * from rdq.dlq_groups()',
  'the pages have each group once, with its share of all, also if counts are equal');
select throws_ok($$ select rdq.dlq_groups(after => 'x') $$, 'RD002', null, 'a wrong page is refused');
update rdq.dead set dead_at = now();
select is(array_agg(t.cut), '{t,t}', 'cut') from rdq.dlq_timeline(max_rows => 2) t;
select is(array_agg(t.cut), '{f,f,f}', 'just complete') from rdq.dlq_timeline(max_rows => 3) t;
select run_id from rdq.start_run('redrive', '{"queue": "b"}', '{"spread": "0", "slow_start": false}') \gset
select is(count(*), 0::bigint, 'nothing has died again') from rdq.dlq_timeline(jsonb_build_object('redrive_id', :'run_id'));
select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{b}', 'tester') c;
select is(array_agg(t.count), '{1}', 'now one has') from rdq.dlq_timeline(jsonb_build_object('redrive_id', :'run_id')) t;

select * from finish();
rollback;
