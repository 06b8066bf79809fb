begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/time.psql
select plan(8);

create function pg_temp.until_idle(error_type text) returns bigint
language plpgsql
as $$
declare
  total bigint := 0;
begin
  loop
    total := total + pg_temp.work(1000, error_type, 'TRANSIENT');
    exit when rdq.is_idle('{q}');
  end loop;
  return total;
end
$$;

select ok(rdq.is_idle('{q}'), 'in an empty queue');
select rdq.submit('q', 'h', 'x');
select ok(not rdq.is_idle('{q}'), 'not while a task is due');
select pg_temp.claim_one('q');
select ok(rdq.is_idle('{q}'), 'beside the task of another worker');
select rdq.alter_queue('q', '{"backoff_base": 0}'), pg_temp.pass('1 hour');
select ok(not rdq.is_idle('{q}'), 'not if that worker has vanished');
select rdq.alter_queue('q', '{"backoff_base": null}');
select is(pg_temp.until_idle('Down'), 1::bigint, 'it does not wait for a later retry');

-- Redrives that wait for their first tasks, which nobody runs.
select rdq.create_queue('other' || n), pg_temp.write_dead('other' || n, 30), pg_temp.start_slowly(queue => 'other' || n)
from generate_series(1, 5) n;
select pg_temp.die(500);
select run_id as id from rdq.start_run('redrive', '{"queue": "q", "states": ["dead"]}') \gset
select is(pg_temp.until_idle(null), 500::bigint, 'a slow start is carried through, also beside others');
select is(state, 'DONE', 'to its end') from rdq.run_status(:'id');

select pg_temp.die(500);
select pg_temp.start_slowly();
select is(pg_temp.until_idle('KeyError'), 10::bigint, 'one that halts keeps nobody');

select * from finish();
rollback;
