begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(8);

create function pg_temp.in_line() returns text
language sql
begin atomic
  select string_agg(convert_from(t.payload, 'UTF8'), ' ' order by d.due_at, d.ctid)
  from rdq.due d join rdq.task t on t.id = d.task_id;
end;

create function pg_temp.give_back(payloads text[], delay interval default '0') returns bigint
language sql
begin atomic
  select count(*)
  from (
    select array_agg(l.task_id) as ids, array_agg(l.claim_token) as tokens
    from rdq.lease l join rdq.task t on t.id = l.task_id
    where convert_from(t.payload, 'UTF8') = any (payloads)
  ) l, rdq.release(l.ids, l.tokens, delay => delay);
end;

-- Replaces the queue's tasks by five that have been due for an hour.
create procedure pg_temp.refill()
language sql
as $$
  select rdq.start_run('cancel', '{"queue": "q"}');
  select rdq.submit('q', 'h', n::text) from generate_series(1, 5) n;
  select pg_temp.pass('1 hour');
$$;

call pg_temp.refill();
select pg_temp.ahead(2), pg_temp.ahead(2);
select pg_temp.give_back('{1,4}'), pg_temp.give_back('{3}'), pg_temp.give_back('{2}');
select is(pg_temp.in_line(), '1 2 3 4 5', 'each returns to its place, in whichever order they are released');
select count(*) from rdq.claim('{q}', 'w');
select pg_temp.give_back('{1}');
select is(pg_temp.in_line(), '2 3 4 5 1', 'after a plain claim it goes last, so no task can hold up the queue');

call pg_temp.refill();
update rdq.due set due_at = now() - interval '1 hour';
select pg_temp.ahead(1) as tied \gset
select pg_temp.give_back(array[:'tied']);
select is(convert_from(payload, 'UTF8'), :'tied', 'it comes before tasks with its own due time')
from rdq.claim('{q}', 'w');

call pg_temp.refill();
select pg_temp.ahead(1), pg_temp.give_back('{1}', '1 minute');
select is(pg_temp.in_line(), '2 3 4 5 1', 'a delay is kept');

call pg_temp.refill();
select rdq.alter_queue('q', '{"backoff_base": "1 minute"}'), pg_temp.ahead(3);
update rdq.lease set expires_at = clock_timestamp();
select is(count(*), 3::bigint, 'the leases of a worker that has crashed expire') from rdq.reclaim();
select is(pg_temp.in_line(), '1 2 3 4 5', 'and its tasks return too');

call pg_temp.refill();
select pg_temp.ahead(1);
insert into rdq.low_water (queue, due_from, expires_from, looked_at, bottom_at, running)
select 'q', min(due_at), '-infinity', clock_timestamp(), clock_timestamp(), '{}' from rdq.due;
select pg_temp.give_back('{1}');
select is(count(*), 5::bigint, 'the mark of a release that knew no places hides nothing') from rdq.claim('{q}', 'w', 9);

call pg_temp.refill();
select rdq.alter_queue('q', '{"notify": false}');
select is(pg_temp.ahead(), '', 'nothing waits where no cancel would be announced');

select * from finish();
rollback;
