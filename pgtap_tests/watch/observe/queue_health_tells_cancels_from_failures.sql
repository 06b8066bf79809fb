begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(5);

create function pg_temp.health(exact boolean default false) returns text
language sql
begin atomic
  select concat_ws(' ', h.failed, h.cancelled, extract(hour from h.oldest_failed_age) || 'h') from rdq.queue_health(exact) h where h.queue = 'q';
end;

select rdq.create_queue(q.name) from unnest('{q,r}'::text[]) q (name);
select pg_temp.write_dead('r', 1);
select rdq.cancel(rdq.submit('q', 'h', 'x')) from generate_series(1, 3);
select pg_temp.pass('1 hour');
select is(pg_temp.health(), '0 3', 'cancels alone are no failures, and have no age');
select pg_temp.write_dead('q', 2);
select pg_temp.pass('2 hours');
select is(pg_temp.health(), '2 3 2h', 'the oldest failure is found behind older cancels');

create or replace function rdq._slow_count() returns interval language sql immutable return interval '0';
select rdq.refresh_queue_stats();
update rdq.queue_count set counted_at = counted_at - interval '1 second';
select pg_temp.write_dead('q', 1);
select is(pg_temp.health(), '2 3 2h', 'a slow count is used again');
select is(pg_temp.health(exact => true), '3 3 2h', 'unless exact numbers are asked for');
update rdq.queue_count set counts = (select jsonb_agg(c.counts - 'failed') from jsonb_array_elements(counts) c (counts));
select is(pg_temp.health(), '3 3 2h', 'or an earlier version has stored it');

select * from finish();
rollback;
