-- Rows that a function has returned stay, even if the statement behind them is undone. A worker must not get them.
begin;
select plan(2);
\ir ../../helpers/common.psql

select rdq.create_queue('fine'), rdq.create_queue('damaged');
select rdq.submit('fine', 'h', 'x');
select task_id, claim_token from pg_temp.claim_one('fine') \gset
select rdq.submit(q.name, 'h', 'x') from unnest('{fine,damaged}'::text[]) q (name), generate_series(1, 5);
update rdq.queue set lease = '300000 years' where queue = 'damaged';
select pg_temp.stored() as before \gset

select throws_ok(
  format($$ select * from rdq.exchange('{%s}', '{%s}', null, '{fine,damaged}', 'tester', 10) $$, :'task_id', :'claim_token'),
  '22008', null, 'a lease that ends after the last date there is'
);
select is(pg_temp.stored(), :'before', 'nothing was claimed or reported');

select * from finish();
rollback;
