begin;
\ir ../../helpers/events.psql
select plan(5);

-- Each tenant has two tasks, which fail in its turn and die in its next. Returns the first letters of the kinds that were sent.
create function pg_temp.outage(name text, has_lanes boolean, rounds integer) returns text
language plpgsql
as $$
declare
  tenants constant text[] := array(
    select f || s from string_to_table('alder birch', ' ') f, string_to_table('wood hill row wing', ' ') s
  );
  tenant text;
begin
  perform rdq.create_queue(name, jsonb_build_object(
    'max_attempts', rounds, 'ladder', '["1 day"]'::jsonb, 'on_event', '{"queue": "r", "handler": "chat"}'::jsonb));
  for round in 1 .. rounds loop
    foreach tenant in array tenants loop
      if round = 1 then
        perform rdq.submit(name, 'sync', tenant, lane => case when has_lanes then tenant end) from generate_series(1, 2);
      else
        perform rdq.retry_now(t.id) from rdq.task t where t.queue = name and t.payload = tenant::bytea;
      end if;
      perform rdq.fail(c.task_id, c.claim_token, 'syscall.ECONNREFUSED', format(
        'sync tenant %1$s: Post "http://directory/tenants/%1$s": dial tcp 10.0.3.7:80: connect: connection refused', tenant))
      from rdq.claim(array[name], 'w', 2) c;
      perform rdq.tick(queues => array[name]);
    end loop;
    perform pg_temp.hear('2 hours');
  end loop;
  return (select string_agg(left(e.body ->> 'kind', 1), '' order by e.body ->> 'at') from event e where e.body ->> 'queue' = name);
end
$$;

select is(pg_temp.outage('plain', false, 2), 'cn', 'one message when it fails, and one when it kills');
select is(pg_temp.outage('laned', true, 2), 'cn', 'also if the tenants are lanes');
select is(pg_temp.outage('sudden', false, 1), 'n', 'without retries, they are one outage of their handler');
select is(pg_temp.outage('both', true, 1), 'nnnnn', 'in lanes, the fifth tenant shows that they are one');
select matches(e.body ->> 'text', E'^A cause has spread: .*sync tenant \u2039[*]\u203a', 'and that message has the pattern')
from event e
where e.body ->> 'queue' = 'both'
order by e.body ->> 'at' desc
limit 1;

select * from finish();
rollback;
