begin;
\ir ../../helpers/runs.psql
select plan(2);

-- Works as "rdq-runner run --until-idle" does, and returns how many tasks have succeeded.
create function pg_temp.until_idle(queues text[]) returns bigint
language plpgsql
as $$
declare
  total bigint := 0;
  done bigint;
begin
  loop
    done := (select count(rdq.complete(c.task_id, c.claim_token)) from rdq.claim(queues, 'w', 100) c);
    total := total + done;
    if done = 0 then
      exit when rdq.is_idle(queues);
    end if;
  end loop;
  return total;
end
$$;

-- A tick tries ten redrives, so it seldom meets that of q.
select rdq.create_queue('paused' || n), pg_temp.bury('_', 1, 'paused' || n), rdq.pause_queue('paused' || n),
  pg_temp.run('redrive', jsonb_build_object('queue', 'paused' || n))
from generate_series(1, 60) n;
select pg_temp.bury('_', 100), pg_temp.run('redrive');
savepoint begun;

select is(pg_temp.until_idle('{q}'), 100::bigint, 'a worker of one queue stays until its redrive has sent all');
rollback to begun;
select is(pg_temp.until_idle(null), 100::bigint, 'and so does a worker of all queues');

select * from finish();
rollback;
