begin;
\ir ../../helpers/common.psql
\ir ../../helpers/deaths.psql
\ir ../../helpers/roles.psql
select plan(17);

select pg_temp.die('a', 2), pg_temp.die('b', 3), pg_temp.create_role('operator', '{a}');
select rdq.submit(q.queue, 'h', 'x', error => '{"type": "E", "retry_after": 600}') from rdq.queue q;

select is(pg_temp.as_role('rdq_test_operator', 'select rdq.' || c.call), 'RD007', c.call)
from unnest(array[
  $$dead_letters('b')$$, $$dead_letter_groups('b')$$, $$dead_letter_timeline('b')$$, $$cancel_where('b')$$, $$redrive_where('b')$$,
  $$purge_where('b')$$, $$redrive_lane('b', 'l')$$, $$dlq_redrive('{"queue": "b"}')$$, $$dlq_purge('{"queue": "b"}')$$,
  $$retry_now_batch('{"queue": "b"}')$$
]) c (call);
select is(pg_temp.as_role('rdq_test_operator', 'select ' || c.query), c.answer, c.query)
from (values
  ('count(*) from rdq.dead_letters()', '2'),
  ('count from rdq.dead_letter_groups()', '2'),
  ($$matched from rdq.redrive_where(handler => 'h', dry_run => true)$$, '2'),
  ($$purged from rdq.purge_where(handler => 'h')$$, '2'),
  ($$retried from rdq.retry_now_batch('{"handler": "h"}')$$, '1'),
  ($$cancelled from rdq.cancel_where(handler => 'h')$$, '1')
) c (query, answer);

select pg_temp.create_role('viewer'), rdq.submit('a', 'h', '{"n": 1}'::json, error => '{"class": "PERMANENT"}');
select rdq.dlq_redrive('{"queue": "a", "where": "n=1"}'), rdq.dlq_purge('{"queue": "a", "where": "n=1"}');
select is(
  pg_temp.as_role('rdq_test_viewer', $$select concat(r.filter ->> 'where', p.filter ->> 'where') from rdq.redrives r, rdq.purges p$$),
  '[rdq:redacted][rdq:redacted]', 'the views hide a condition on payloads');

select * from finish();
rollback;
