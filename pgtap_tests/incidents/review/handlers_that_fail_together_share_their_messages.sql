begin;
\ir ../../helpers/recovery.psql
select plan(13);

create function pg_temp.lose_of(handlers text, lanes integer default 0) returns void
language sql
begin atomic
  select rdq.submit('q', h, h || n, lane => h || n % nullif(lanes, 0))
  from string_to_table(handlers, ' ') h, generate_series(1, 6) n;
  select pg_temp.work();
  select pg_temp.tick();
end;

savepoint empty;
select pg_temp.down(more => '{"type": "psycopg.OperationalError", "message": "closed"}'), pg_temp.lose_of('a b');
select matches(pg_temp.hear('0'), $$^New cause: [^|]* Tasks of '[ab]' have the same error[^|]*$$ || '$', 'one start');
select pg_temp.down(more => '{"type": "psycopg.OperationalError", "message": "refused"}'), pg_temp.pass('1 minute');
select pg_temp.lose_of('c d');
savepoint down;
select pg_temp.up(), pg_temp.live('1 minute', 8);
select is(pg_temp.kinds_said(), 'new_cause cause_over', 'also for those that follow');
select is(pg_temp.said('cause_over'), 'a, b, c, d work again: 24 of 24 delivered.', 'and one end');
select is(e.body -> 'handlers', '["a", "b", "c", "d"]', 'which names them for programs')
from event e where e.body ->> 'kind' = 'cause_over';

rollback to down;
select pg_temp.live('6 minutes', 10);
select matches(
  pg_temp.hear('0'), $$^A cause goes on: tasks of 'a', 'b', 'c', 'd' have [^|]*$$ || '$', 'if it lasts, all are named');
select pg_temp.live('12 hours', 2);
select is(pg_temp.kinds_said(), 'new_cause cause_ongoing cause_ongoing', 'they share a reminder');
select pg_temp.up(), pg_temp.down(names => '^d'), pg_temp.live('5 minutes', 7);
select matches(pg_temp.said('cause_over'), '^a, b, c work again: 18 of 18', 'one that stays down holds up no end');

rollback to empty;
select pg_temp.down(), pg_temp.lose_of('a'), pg_temp.down(401), pg_temp.lose_of('b');
select pg_temp.pass('11 minutes'), pg_temp.lose_of('c');
select pg_temp.down(more => '{"type": "KeyError", "class": null}'), pg_temp.lose_of('d e');
select is(count(*), 5::bigint, 'another error, a later one and a bug are news')
from event e where e.body ->> 'kind' = 'new_cause';

rollback to empty;
select pg_temp.down(), pg_temp.lose_of('a b', lanes => 1);
select is(pg_temp.kinds_said(), 'new_cause new_cause', 'so is each of a few lanes');

rollback to empty;
select pg_temp.down(), pg_temp.lose_of('a b c', lanes => 6), pg_temp.up(), pg_temp.live('1 minute', 12);
select is(pg_temp.kinds_said(), 'new_cause cause_over', 'but not each of many');

rollback to empty;
select rdq.alter_queue('q', '{"recover": null}'), pg_temp.down(), pg_temp.lose_of('a b');
select pg_temp.up(), pg_temp.lose_of('a b'), pg_temp.live('2 minutes');
select results_eq(
  $$ select body ->> 'handler', body ->> 'dead_letters' from event where body ->> 'kind' = 'cause_over' order by 1 $$,
  $$ values ('a', '6'), ('b', '6') $$, 'letters that need a redrive have the end of their own cause');
select alike(pg_temp.hear('0'), '%To send them: % may have taken effect.', 'with a warning after an ambiguous error');

rollback to empty;
select rdq.alter_queue('q', '{"recover": null}'), pg_temp.down(), pg_temp.lose_of('a');
select rdq.alter_queue('q', '{"max_attempts": 2, "ladder": ["3 hours"]}'), pg_temp.lose_of('b'), pg_temp.live('5 hours');
select is(pg_temp.kinds_said(), 'new_cause new_cause', 'deaths that come hours later are news');

select * from finish();
rollback;
