begin;
\ir ../../helpers/events.psql
select plan(9);

create temporary view counted as select (e.body -> 'count')::integer as count, e.body from event e where e.body ->> 'kind' = 'more_causes';

select pg_temp.die(error_type => chr(n)) from generate_series(ascii('A'), ascii('I')) n;
select matches(pg_temp.hear(), 'held back 4 announcements, since it sends five in ten minutes. The first three: .*''F''.*''G''.*''H''$', 'the text');
select is(pg_temp.told(), 'more_causes, new_cause A, new_cause B, new_cause C, new_cause D, new_cause E', 'five, and one for the rest');
select ok(c.body -> 'fingerprints' ? pg_temp.cause('I'), 'which has their fingerprints') from counted c;
select pg_temp.die(error_type => 'J'), pg_temp.stumble(10, 'K');
select is(pg_temp.hear('9 minutes'), '', 'no more within ten minutes');
select matches(pg_temp.hear('1 minute'), '^Queue ''q'' has held back 2 announcements', 'then what came since is counted');
select pg_temp.die(error_type => 'L');
select alike(pg_temp.hear('1 hour'), 'New cause: %''L''', 'and the next is sent again');

create function pg_temp.flap(times integer) returns text
language plpgsql
as $$
declare
  texts text := '';
begin
  for i in 1 .. times loop
    perform rdq.start_run('purge', '{"queue": "q"}'), pg_temp.die(error_type => 'Flap');
    texts := texts || pg_temp.hear('5 minutes');
  end loop;
  return texts;
end
$$;

select matches(pg_temp.flap(20), '^([^.]*[.] ''Flap''){5} It keeps spreading or coming back[^:]*$', 'a flapping cause says at the fifth time that it stops');
select pg_temp.hear('1 hour');
select alike(pg_temp.flap(1), 'A cause is back: %''Flap''', 'after a calm hour it is news again');

select count(rdq.submit('q', 'h', 'x', lane => 'order ' || n, error => '{"type": "Each", "class": "PERMANENT"}')) from generate_series(1, 100) n;
select cmp_ok(count(*), '<=', 5::bigint, 'a lane for each task does not fill the outbox') from rdq.outbox o where not o.sent;

select * from finish();
rollback;
