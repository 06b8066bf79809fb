begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/roles.psql
select plan(18);

select pg_temp.create_role(capability, '{q}') from rdq._capabilities();
select pg_temp.down(503, more => '{"message": "down", "stack": "secret stack"}'), pg_temp.put('z', queue => 'r');
select rdq.submit('q', 'h', 'secret payload', headers => '{"a": "secret header"}') from generate_series(1, 12);
select pg_temp.work(), pg_temp.tick();
select rdq.runner_seen('secret runner', 'host', '1', queues => '{r}'), clock.skip('1 hour');
-- This run is about all queues, so a viewer of one may not see it.
select run_id from rdq.start_run('redrive', '{"handler": "h"}') \gset
select task_id as letter from rdq.dead limit 1 \gset
select task_id as sent from rdq.due where queue = 'q' limit 1 \gset

create function pg_temp.answer(capability text, id uuid) returns text
language sql
return pg_temp.as_role('rdq_test_' || capability, format('select jsonb_agg(w) from rdq.why(%L) w', id));

select matches(jsonb_agg(w)::text, :'run_id', 'the owner is told which run has a letter') from rdq.why(:'letter') w;
select unnest(array[
  matches(pg_temp.answer(c, :'letter'), 'until a person''s run has finished', c || ' learns that there is one'),
  doesnt_match(pg_temp.answer(c, :'letter') || pg_temp.answer(c, :'sent'), 'secret|' || :'run_id',
    'but not which, and no payload, header, stack or runner of another queue'),
  is(pg_temp.answer(c, pg_temp.id('z1')), 'RD003', 'whose tasks do not exist')
])
from unnest('{viewer,inspector,operator,admin}'::text[]) c;
select is(pg_temp.answer(c, :'letter'), '42501', c || ' may not ask') from unnest('{producer,worker,server}'::text[]) c;
grant execute on function rdq.why, rdq.why_waiting to rdq_test_worker;
select is(pg_temp.answer('worker', :'letter'), 'RD003', 'the privilege alone shows no error text');

select pg_temp.answer('viewer', :'letter') as whole \gset
set local transaction_read_only = on;
select is(pg_temp.answer('viewer', :'letter'), :'whole', 'the answer writes nothing');

select * from finish();
rollback;
