-- Rows that a function has returned stay, even if the statement behind them is undone. A worker must not get them.
begin;
select plan(2);
\ir ../../helpers/common.psql

select rdq.create_queue('fine'), rdq.create_queue('damaged');
select rdq.submit('fine', 'h', 'x');
select task_id, claim_token from pg_temp.claim_one('fine') \gset
select rdq.submit(q.name, 'h', 'x') from unnest('{fine,damaged}'::text[]) q (name), generate_series(1, 5);
update rdq.queue set lease = '300000 years' where queue = 'damaged';

select results_eq(
  format($$ select left(claim_refused, 5) from rdq.exchange('{%s}', '{%s}', null, '{fine,damaged}', 'tester', 10) $$, :'task_id', :'claim_token'),
  array['22008'], 'a lease would end after the last date there is, and the refusal is the only row'
);
select bag_eq(
  'select status, count(*) from rdq.tasks group by 1', $$ values ('SUCCEEDED', 1), ('PENDING', 10) $$,
  'the report is kept, and nothing was claimed'
);

select * from finish();
rollback;
