begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(12);

create temporary table example (queue text, settings jsonb, needs_looks boolean);
insert into example values
  ('usual', '{}', false),
  ('silent', '{"notify": false}', true),
  ('short-base', '{"backoff_base": "1 s"}', true),
  ('short-cap', '{"backoff_cap": "1 s"}', true),
  ('short-step', '{"ladder": ["1 min", "1 s"]}', true),
  ('short-by-jitter', '{"backoff_base": "6 s", "jitter": 0.5}', true),
  ('long-ladder', '{"ladder": ["1 min"], "backoff_base": "1 s"}', false),
  ('at-once', '{"ladder": ["0 s"]}', false);
select rdq.create_queue(queue, settings) from example;
select pg_temp.create_role('worker', '{usual}');

select is(rdq.needs_looks(array[queue]), needs_looks, settings::text) from example;
select is(rdq.needs_looks('{usual,silent}'), true, 'one such queue is enough');
select is(rdq.needs_looks(null), true, 'null means all queues');
select is(pg_temp.as_role('rdq_test_worker', 'select rdq.needs_looks(null)::text'), 'false', 'of the caller');
select throws_ok($$ select rdq.needs_looks('{gone}') $$, 'RD001', null, 'an unknown queue is an error');

select * from finish();
rollback;
