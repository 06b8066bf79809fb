begin;
\ir ../../helpers/lanes.psql
select plan(7);

create function pg_temp.late(filter jsonb, ids uuid[] default null, verb text default 'redrive') returns text
language sql
return (
  select w
  from unnest(case
    when ids is null then (select p.warnings from rdq.preview_run(verb, filter) p)
    else (select p.warnings from rdq.preview_run(verb, filter, task_ids => ids) p)
  end) w
  where w ~ 'succeeded late'
);

select rdq.alter_queue('q', '{"backoff_base": "1 minute", "jitter": 0}');
select rdq.submit('q', h, 'x', max_attempts => case h when 'retrying' then 5 else 1 end)
from unnest('{cancelled,unstarted,vanished,retrying,silent}'::text[]) h;
create temporary table held as select * from rdq.claim('{q}', 'w', 5);
select rdq.cancel(task_id) from held where handler in ('cancelled', 'unstarted');
update rdq.lease set expires_at = clock_timestamp();
select count(*) from rdq.reclaim();
select is(pg_temp.late('{"queue": "q"}'), null, 'nothing is said before a late report');

select rdq.complete(task_id, claim_token) from held where handler in ('cancelled', 'vanished', 'retrying');
select count(*) from held, rdq.release(array[task_id], array[claim_token]) where handler = 'unstarted';
select is(
  pg_temp.late('{"dead_reason": "CANCELLED"}'),
  '1 has in fact succeeded late, after a cancel or an expired lease: a redrive does its work again',
  'a late success counts, and a late release does not'
);
select matches(pg_temp.late('{"queue": "q"}'), '^2 have', 'dead and retrying tasks count, but none that is left out');
select rdq.archive(task_id) from held where handler = 'vanished';
select matches(pg_temp.late('{"queue": "q", "states": ["archived"]}'), '^1 has', 'so do archived ones');
select matches(pg_temp.late('{}', array_agg(task_id)), '^1 has', 'and picked ones') from held where handler ~ '^[cs]';
select is(pg_temp.late('{"queue": "q"}', verb => 'purge'), null, 'a purge repeats nothing');

select rdq.redrive(task_id) from held where handler = 'cancelled';
select rdq.cancel(task_id) from held where handler = 'cancelled';
select is(pg_temp.late('{"dead_reason": "CANCELLED"}'), null, 'a success before the last redrive does not count');

select * from finish();
rollback;
