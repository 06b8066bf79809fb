-- A runner that cannot work hands back all that it claims, again and again, for as long as that lasts.
begin;
select plan(2);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"max_releases": 2, "jitter": 0, "ladder": ["1 minute", "5 minutes", "1 hour"]}');
select rdq.submit('q', 'h', 'x') as task \gset

-- How many seconds the task waits after one more release.
create function pg_temp.wait_after_a_release(delay interval) returns bigint
language plpgsql
as $$
declare
  held record;
begin
  update rdq.due set due_at = clock_timestamp();
  select * into held from pg_temp.claim_one('q');
  perform rdq.release(array[held.task_id], array[held.claim_token], delay => wait_after_a_release.delay);
  return (
    select round(extract(epoch from d.due_at - a.finished_at))
    from rdq.due d
    join rdq.attempt a on a.task_id = d.task_id
    order by a.attempt_no desc
    limit 1
  );
end
$$;

select is(
  array(select pg_temp.wait_after_a_release('10 s') from generate_series(1, 6)),
  '{10,10,60,300,3600,3600}'::bigint[], 'those that are given back as long as asked, the others by the ladder'
);
select is(pg_temp.wait_after_a_release('2 hours'), 7200::bigint, 'and no less than asked');

select * from finish();
rollback;
