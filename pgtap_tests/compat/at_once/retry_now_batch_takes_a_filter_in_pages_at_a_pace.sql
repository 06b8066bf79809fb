begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
select plan(23);

-- Calls rdq.retry_now_batch until it is done, and returns how many each call retried.
create function pg_temp.retry_all(filter jsonb, options jsonb default '{}') returns bigint[]
language plpgsql
as $$
declare
  batch record;
  counts bigint[];
begin
  loop
    select b.* into batch from rdq.retry_now_batch(filter, options) b;
    counts := counts || batch.retried;
    exit when batch.page is null;
    options := options || jsonb_build_object('after', batch.page);
  end loop;
  return counts;
end
$$;

create function pg_temp.due() returns bigint
language sql
return (select count(*) from rdq.due d where d.due_at <= clock_timestamp());

select pg_temp.write_waiting('q', 3, 'Down', lane => 'a'), pg_temp.write_waiting('q', 2, 'Down', lane => 'b');
select pg_temp.write_waiting('q', 4, 'Slow', message => 'timed out'), pg_temp.write_waiting('q', 5, null);
select pg_temp.write_waiting('r', 6, 'Down');
select rdq.pause_lane('q', 'b');
select jsonb_build_object('fingerprint', g.fingerprint) as down from rdq.retry_groups(max_rows => 1) g \gset

select pg_temp.stored() as stored \gset
select is((pg_temp.error_of(format('select rdq.retry_now_batch(%L, %L)', c.filter, c.options))).code, 'RD002', c.filter || ' ' || c.options)
from (
  values
    ('{}', '{}'), ('{"queue": null}', '{}'), ('{"fingerprint": "abcd"}', '{}'), ('{"lanes": "a"}', '{}'), ('{"queue": "q"}', '{"rate": 1}'),
    ('{"queue": "q"}', '{"per_second": 0}'), ('{"queue": "q"}', '{"per_second": "fast"}'), ('{"queue": "q"}', '{"after": "x"}')
) c (filter, options);
select is(pg_temp.retry_all(jsonb_build_object('until', now())), '{0}', 'what failed after the preview is left alone');
select is(pg_temp.stored(), :'stored', 'none of these has changed anything');

select is(concat_ws(' ', b.retried, b.skipped, b.held, b.page), '2 0 {"paused": 2}', 'a lane is retried, and a pause is told')
from rdq.retry_now_batch('{"lane": "b"}') b;
select is(pg_temp.retry_all(:'down', '{"reason": "fixed"}'), '{9}', 'a cause is retried, but for those that are due');
select is(pg_temp.due(), 11::bigint, 'other causes and scheduled tasks wait on');
select pg_temp.rows_are(
  format('select queue, affected, filter = %L from rdq.audit_log where action = ''retry_now_batch'' and reason = ''fixed'' order by queue', :'down'),
  $$ values ('q', 3, true), ('r', 6, true) $$, 'the audit has a row for each queue');

select is(b.retried || ' ' || pg_temp.minutes(b.last_due_at), '3 9', 'a pace delays no task beyond its own time')
from rdq.retry_now_batch('{"message": "timed"}', '{"per_second": 0.004}') b;
select is(
  array(select pg_temp.minutes(l.next_attempt_at) from rdq.retry_list('{"message": "timed"}') l), '{0,5,9,10}', 'and spreads the others');

select rdq.create_queue('big');
select pg_temp.write_waiting('big', 4500, 'Down', wait => '1 day');
select is(pg_temp.retry_all('{"queue": "big"}', '{"per_second": 0.1}'), '{2000,2000,500}', 'many go in batches');
select is(
  (select array[min(g.gap), max(g.gap)] from (select d.due_at - lag(d.due_at) over (order by d.task_id) as gap from rdq.due d where d.queue = 'big') g),
  array[interval '10 seconds', '10 seconds'], 'the pace goes on from one to the next');

-- Tickets that are only passed over are bounded too.
insert into rdq.due (task_id, queue, due_at, life, has_history)
select ('00000000-0000-0000-0000-' || lpad(n::text, 12, '0'))::uuid, 'big', '2999-01-01', 0, false from generate_series(1, 100000) n;
select is(pg_temp.retry_all('{"error_type": "Slow", "queue": "q"}'), '{0,3}', 'a batch may find nothing, and the next goes on');
select is(count(*), 100000::bigint, 'and they stay') from rdq.due d where d.due_at = '2999-01-01';
select is(count(*), 4520::bigint, 'no ticket is lost') from rdq.due d where d.has_history;

select rdq.create_queue('late'), pg_temp.write_waiting('late', 2, 'Down');
select is(pg_temp.retry_all('{"queue": "late"}', '{"after": "2000-01-01T00:00:00Z 00000000-0000-0000-0000-000000000000"}'), '{0,2}',
  'a pace that began long ago goes on');
select ok(bool_and(d.due_at between now() and clock_timestamp()), 'from now') from rdq.due d where d.queue = 'late';

select * from finish();
rollback;
