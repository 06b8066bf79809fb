begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue('q');
create function pg_temp.warnings_after(span interval) returns text[]
language plpgsql
as $$
begin
  perform rdq.cancel(rdq.submit('q', 'h', 'x', run_at => now() + interval '1 hour', give_up_at => now() + interval '1 hour' + span));
  return array(
    select w from rdq.preview_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}') r, unnest(r.warnings) w
    where w !~ 'scheduled for later'
  );
end
$$;

select is(pg_temp.warnings_after('10 seconds'), '{}', 'ten seconds are enough');
select is(
  pg_temp.warnings_after('200 milliseconds'),
  array['1 gets a deadline of less than 10 seconds again, and may die before a worker starts it: to give more time, redrive it '
    'with rdq.redrive and a give_up_at'],
  'less is not');
select alike((pg_temp.warnings_after('9 seconds'))[1], '2 get a deadline % starts them: % redrive each %', 'two are a plural');

select * from finish();
rollback;
