begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(3);

select from rdq.create_queue('q');
select from rdq.submit_many('q', (
  select jsonb_agg(jsonb_build_object(
    'handler', 'h', 'payload', 'x', 'error', '{"class": "SNOOZED"}'::jsonb,
    'run_at', clock_timestamp() + interval '2 hours', 'give_up_at', clock_timestamp() + deadline
  ))
  from unnest(array['1 hour', '3 hours', null]::interval[]) deadline
));
select is((select count(*) from rdq.attempt), 0::bigint, 'no failure is stored');

select pg_temp.pass('90 minutes');
select from rdq.claim(array['q'], 'r', 10);
select from rdq.tick();
select is((select array_agg(reason::text) from rdq.dead), '{DEADLINE}', 'one that would wait too long dies');

select pg_temp.pass('1 hour');
select is((select count(*) from rdq.claim(array['q'], 'r', 10)), 2::bigint, 'the others run after their delay');

select * from finish();
rollback;
