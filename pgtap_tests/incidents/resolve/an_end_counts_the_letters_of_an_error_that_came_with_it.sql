begin;
\ir ../../helpers/recovery.psql
select plan(2);

create temporary view the_end as
select split_part(e.body ->> 'text', E'\n', 1) as headline, substring(e.body ->> 'text' from 'Still .*') as rest,
  (e.body ->> 'dead_letters')::integer as dead_letters
from event e
where e.body ->> 'kind' = 'cause_over' and e.body ->> 'error_type' = 'http.502';

-- A letter of an unclassified error, whose next try is a day away.
select pg_temp.down(more => '{"type": "ApiError", "class": null}'), pg_temp.lose('a'), pg_temp.live('6 minutes'), pg_temp.up();
update rdq.recovery_task set due_at = clock_timestamp() + '1 day', news_left = 0;

savepoint one_letter;
select pg_temp.down(), pg_temp.lose('a', 6), pg_temp.live('6 minutes'), pg_temp.up(), pg_temp.live('316 seconds', 3);
select results_eq(
  'table the_end', $$values ('`a` is back: 6 of 6 delivered.', 'Still dead there of another cause, which is recovering: 1 task.', 1)$$,
  'the end does not wait for that letter, and counts it');

rollback to one_letter;
select pg_temp.lose('a');
select pg_temp.down(), pg_temp.lose('a', 6), pg_temp.live('6 minutes'), pg_temp.up(), pg_temp.live('316 seconds', 3);
select results_eq(
  'table the_end', $$values ('`a` is back: 6 of 6 delivered.', null::text, 0)$$, 'after a success between, it is no part of the outage');

select * from finish();
rollback;
