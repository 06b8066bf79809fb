begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/doctor.psql
select plan(22);

-- Takes these steps, undoes them, and returns the doctor's verdict on the queue after each: W for a warning.
create function pg_temp.verdicts(settings jsonb, variadic steps text[]) returns text
language plpgsql
as $$
declare
  step text;
  verdicts text := '';
begin
  perform rdq.alter_queue('q', settings);
  foreach step in array steps loop
    execute 'select ' || step;
    verdicts := verdicts || case when pg_temp.found('q') ~ '^(warning|error)' then 'W' else '.' end;
  end loop;
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return verdicts;
end
$$;

-- Lets so many retries fail for good now, each with an error of its own.
create function pg_temp.kill(tasks integer) returns void
language sql
begin atomic
  select rdq.retry_now(d.task_id) from (select * from rdq.due where queue = 'q' limit tasks) d;
  select rdq.fail(c.task_id, c.claim_token, 'E' || c.task_id, error_class => 'PERMANENT') from rdq.claim('{q}', 'w', tasks) c;
end;

\set retrying '{"recover": false, "max_attempts": 2, "ladder": ["1 hour"]}'
\set ten 'pg_temp.down(503), pg_temp.lose(''_'', 10)'
\set archive 'count(rdq.archive(d.task_id)) from rdq.dead d'

select is(pg_temp.verdicts(:'retrying', :'ten', $$pg_temp.live('2 hours')$$, $$clock.skip('23 hours')$$, $$clock.skip('2 hours')$$),
  'WWW.', 'tasks that retry, then die, are a warning for a day');
select is(pg_temp.verdicts(:'retrying', :'ten', 'pg_temp.kill(5)', 'pg_temp.kill(5)', :'archive'),
  'WWW.', 'also if they die by and by, of ever more causes, until somebody archives them');
select is(pg_temp.verdicts(:'retrying', :'ten', 'count(rdq.cancel(d.task_id)) from rdq.due d'), 'W.', 'a cancel is no death');
select is(pg_temp.verdicts(:'retrying', $$pg_temp.down(503), pg_temp.lose('_', 9)$$, 'pg_temp.kill(9)'), '..', 'a few are normal');
select is(
  pg_temp.verdicts(:'retrying', :'ten', 'pg_temp.kill(10)', $$pg_temp.put('_', 600)$$,
    $$rdq.start_run('cancel', task_ids => array(select d.task_id from rdq.due d))$$),
  'WWWW', 'later cancels hide nothing');

select is(
  pg_temp.verdicts('{"recover": {"within": "3 days"}, "max_attempts": 2, "ladder": ["1 hour"]}', :'ten',
    $$pg_temp.live('2 hours')$$, $$clock.skip('2 hours'), pg_temp.tick()$$, $$pg_temp.live('12 hours', 4)$$,
    $$pg_temp.live('12 hours', 2)$$, $$pg_temp.live('12 hours')$$, $$pg_temp.live('13 hours')$$),
  'WWWWWW.', 'under recovery it lasts, also while a probe is out, and for a day after they are given up');
select is(
  pg_temp.verdicts('{"recover": {"within": "3 days"}}', $$pg_temp.down(503), pg_temp.lose('_')$$,
    $$pg_temp.down(401), pg_temp.live('12 hours', 4)$$, $$pg_temp.live('13 hours', 2)$$, :'archive'),
  '.WW.', 'one letter whose recovery is denied, and then given up');
select is(
  pg_temp.verdicts('{}', :'ten', $$pg_temp.up(), pg_temp.live('5 minutes', 4)$$), 'W.', 'a recovery that succeeds ends it');
select is(
  pg_temp.verdicts('{}', $$pg_temp.down(422), pg_temp.lose('_', 10)$$, $$pg_temp.live('25 hours')$$),
  'W.', 'what recovery does not take is old after a day');
select is(
  pg_temp.verdicts('{}', $$pg_temp.down(503), pg_temp.lose('_', 3)$$, $$clock.skip('15 minutes')$$, 'pg_temp.live()'),
  '.W.', 'a few letters are a warning while nobody sends their probe');

select is(
  pg_temp.verdicts('{}', $$pg_temp.down(401), pg_temp.lose('_', 3)$$, $$pg_temp.live('5 minutes', 2)$$, :'archive'),
  'WW.', 'a denied recovery is no warning once its letters are archived');
select is(
  pg_temp.verdicts(:'retrying', :'ten', $$clock.skip('80 minutes'), count(*) from rdq.claim('{q}', 'w', 10)$$),
  'WW', 'retries that a silent service keeps running still count');
select is(
  pg_temp.verdicts('{"recover": false, "lease": 60}', $$pg_temp.put('_')$$,
    $$count(*) from rdq.claim('{q}', 'w')$$, $$clock.skip('10 minutes')$$, 'count(*) from rdq.reclaim()', :'archive'),
  '..WW.', 'one task whose lease has expired, and that dies of it');
select is(
  pg_temp.verdicts(:'retrying'::jsonb || '{"lease": 60}', $$pg_temp.down(503), pg_temp.lose('_')$$,
    $$clock.skip('80 minutes'), pg_temp.start()$$, $$clock.skip('80 minutes')$$,
    'count(*) from rdq.reclaim()', $$1 / count(*) from rdq.dead where reason <> 'VANISHED'$$, :'archive'),
  '..WWW.', 'also if it had failed in another way before');

\set hang 'pg_temp.put(''a''), pg_temp.start(lease => ''2 days''), clock.skip(''25 hours'')'
select is(
  pg_temp.verdicts(settings, :'hang', format($$pg_temp.report('a1', '{"type": "%s", "class": "AMBIGUOUS"}')$$, type),
    '1 / count(*) from rdq.dead', :'archive'),
  'WWW.', 'one task that hangs, and dies of ' || what)
from (values
  ('{"recover": false, "max_attempts": 1}'::jsonb, 'rdq_runner.TimedOut', 'its handler_timeout'),
  ('{"recover": false, "max_attempts": 1}', 'sql.57014', 'a cancel of its statement'),
  ('{"recover": false, "give_up_after": "1 hour"}', 'rdq_runner.TimedOut', 'a timeout after its deadline')
) c (settings, type, what);

\set decline 'rdq.release(array[c.task_id], array[c.claim_token], ''no handler'', ''0'') from rdq.claim(''{q}'', ''w'') c'
select is(
  pg_temp.verdicts('{"recover": false, "max_releases": 2}', $$pg_temp.put('_')$$, :'decline', :'decline', :'decline',
    $$1 / count(*) from rdq.dead where reason = 'UNROUTABLE'$$, :'archive'),
  '..WWW.', 'one task that is handed back, until it dies of that');
select is(
  pg_temp.verdicts('{"recover": false, "give_up_after": "30 seconds"}', $$pg_temp.put('_')$$, :'decline', :'decline',
    $$clock.skip('40 seconds'), pg_temp.tick()$$, $$1 / count(*) from rdq.dead where reason = 'DEADLINE'$$, :'archive'),
  '..WWW.', 'or of its deadline');
select is(
  pg_temp.verdicts('{"recover": false, "give_up_after": "1 hour"}', $$pg_temp.put('_'), clock.skip('2 minutes')$$,
    $$clock.skip('1 hour')$$, 'pg_temp.tick()', :'archive'),
  'WWW.', 'one that waits for a worker, until its deadline has passed');
select is(
  pg_temp.verdicts('{"recover": false, "max_attempts": 2, "give_up_after": "1 hour"}', $$pg_temp.down(503), pg_temp.lose('_')$$,
    $$rdq.alter_queue('q', '{"give_up_after": null}'), 1 / count(*) from rdq.dead where reason = 'DEADLINE'$$) ~ '[.]$',
  true, 'but not one whose retry would come after its deadline');
select is(
  pg_temp.verdicts(:'retrying'::jsonb || '{"lane_order": "strict"}', $$pg_temp.put('a', 3), clock.skip('2 minutes')$$,
    $$pg_temp.start(), pg_temp.fail('a1', 'PERMANENT')$$, $$clock.skip('3 days')$$),
  'WWW', 'a letter that blocks its lane is never too old');

select * from finish();
rollback;
