begin;
\ir ../../helpers/crashes.psql
select plan(12);

select pg_temp.put('poison'), pg_temp.put('healthy', 7);
select is(array[pg_temp.round(), pg_temp.round(), pg_temp.round()], '{8,8,1}'::bigint[], 'tasks that have vanished twice are tried apart');
select is(pg_temp.outcome(), 'poison1 VANISHED', 'one of eight dies');
select is((pg_temp.last_of('poison1')).detail ->> 'culprit', 'It has vanished 3 times in a row, and this time nothing else ran on its worker.',
  'its history says why');
select is(count(*), 7::bigint, 'the others have lost two attempts') from rdq.attempt where outcome = 'SUCCEEDED' and attempt_no = 3;

create function pg_temp.anew(settings jsonb default '{}') returns void
language sql
begin atomic
  select rdq.purge(task_id) from rdq.dead;
  select rdq.alter_queue('q', '{"vanish_limit": null, "max_attempts": null, "lane_by": null}' || settings);
end;

select pg_temp.anew(), pg_temp.put('poison', 2), pg_temp.put('healthy', 6);
select is(pg_temp.outcome(), 'poison1 VANISHED, poison2 VANISHED', 'two of eight');

select pg_temp.anew(), pg_temp.put('healthy', 40), pg_temp.put('poison', 3), pg_temp.put('healthy', 40);
select is(pg_temp.outcome(8, 3), 'poison1 VANISHED, poison2 VANISHED, poison3 VANISHED', 'on three workers, in a backlog');

select pg_temp.anew('{"lane_by": "handler"}'), pg_temp.put('poison'), pg_temp.put('healthy', 7);
select is(pg_temp.outcome(), 'poison1 VANISHED', 'in a lane');

select pg_temp.anew(), pg_temp.put('poison'), pg_temp.put('healthy', 99);
select is(array[pg_temp.round(100), pg_temp.round(100), pg_temp.round(100)], '{100,100,13}'::bigint[], 'many suspects run an eighth at a time');
select is(pg_temp.outcome(100), 'poison1 VANISHED', 'and again one dies');

select pg_temp.anew('{"max_attempts": 2}'), pg_temp.put('poison'), pg_temp.put('healthy', 7);
select is(pg_temp.outcome(), 'poison1 VANISHED', 'the last attempt of a small budget is apart too');

select pg_temp.anew('{"vanish_limit": 2}'), pg_temp.put('poison'), pg_temp.put('healthy', 7);
select is(pg_temp.outcome(), 'poison1 VANISHED', 'and so is that of a lower limit');

select pg_temp.anew('{"vanish_limit": 1}'), pg_temp.put('poison'), pg_temp.put('healthy');
select is(pg_temp.outcome(), 'healthy1 VANISHED, poison1 VANISHED', 'a limit of 1 repeats nothing');

select * from finish();
rollback;
