begin isolation level read committed;
\ir ../../helpers/recovery.psql
\ir ../../helpers/roles.psql
select no_plan();

select pg_temp.create_role('viewer'), pg_temp.create_role('operator');

-- Checks that what a query returns has the word "Lee" only for an operator without redact, and that all get the rest.
create function pg_temp.hides(place text, query text, rest text default 'no customer') returns text
language plpgsql
as $$
declare
  statement constant text := format(
    'select format(''%%s/%%s'', t ~ %L, t ~ ''Lee'') from (select string_agg(r::text, '''') from (%s) r) s (t)',
    rest, query
  );
  seen text := pg_temp.as_role('rdq_test_operator', statement) || ' ' || pg_temp.as_role('rdq_test_viewer', statement);
begin
  perform rdq.alter_queue('q', '{"redact": ["$.name"]}');
  seen := seen || ' ' || pg_temp.as_role('rdq_test_operator', statement);
  perform rdq.alter_queue('q', '{"redact": []}');
  return is(seen, case when query ~ 'preview_run' then 't/t 42501 t/f' else 't/t t/f t/f' end, place);
end
$$;

create function pg_temp.viewed(query text) returns text
language sql
return pg_temp.as_role('rdq_test_viewer', query);

select rdq.alter_queue('q', '{"recover": null, "max_attempts": 5}');
select pg_temp.die(2, message => 'no customer ''Kim Lee'''), pg_temp.die(message => 'no customer ''Ann Lee''');
select pg_temp.stumble(2, 'Slow', 'no customer ''Kim Lee''');
select pg_temp.hides(r.query, r.query)
from unnest(array[
  'select * from rdq.causes', 'select * from rdq.causes()',
  'select * from rdq.failures where status = ''DEAD''', 'select * from rdq.failures where status = ''PENDING''',
  'select * from rdq.dlq_groups()', 'select * from rdq.dlq_groups(''{"message": "customer"}'')',
  'select * from rdq.dlq_recent(array(select fingerprint from rdq.dead_letters))',
  'select * from rdq.retry_groups()', 'select * from rdq.retry_list()',
  'select rdq.cause_name(jsonb_build_object(''fingerprint'', fingerprint)) from rdq.dead_letters',
  'select w.* from rdq.dead_letters d, rdq.why(d.task_id) w',
  'select groups from rdq.preview_run(''redrive'', ''{"queue": "q", "states": ["dead"]}'')',
  'select groups from rdq.preview_run(''cancel'', ''{"queue": "q", "states": ["retrying"]}'')',
  'select groups from rdq.preview_run(''purge'', task_ids => array(select task_id from rdq.dead_letters))'
]) r (query);
select is(
  pg_temp.viewed('select messages from rdq.dlq_groups()')::jsonb,
  '[{"message": "no customer <value>", "example": "no customer <value>", "count": 3}]',
  'messages that differ only in what is hidden are counted together'
);
select is(pg_temp.viewed(format('select count(*) from rdq.%s(''{"message": "Lee"}'')', f.name)), '0',
  f.name || ' confirms no guess')
from unnest('{causes,dlq_groups,retry_groups,retry_list}'::text[]) f (name);
select is(
  pg_temp.viewed($$
    select rdq.cause_name(jsonb_build_object('fingerprint', fingerprint, 'message', 'Lee')) from rdq.dead_letters
  $$),
  'E in h', 'nor does the name of a cause'
);

select rdq.alter_queue('q', '{"redact": ["$.name"]}'), pg_temp.die(message => 'no customer ''Bob Lee''', queue => 'r');
select is(
  pg_temp.as_role('rdq_test_operator', $$
    select string_agg(m ->> 'message', ', ') from rdq.dlq_groups() g, jsonb_array_elements(g.messages) m
  $$),
  'no customer <value>, no customer ''Bob Lee''', 'in a group of two queues, each letter goes by its own'
);
select rdq.alter_queue('q', '{"redact": []}'), rdq.purge(d.task_id) from rdq.dead d where d.queue = 'r';

select rdq.start_run('redrive', '{"queue": "q", "states": ["dead"]}', '{"slow_start": false}');
select pg_temp.down(400, more => '{"message": "no customer ''Kim Lee''"}'), pg_temp.work();
select pg_temp.hides('a redrive that fails again', 'select s.* from rdq.runs r, rdq.run_status(r.run_id) s');
select rdq.archive(d.task_id) from rdq.dead d;
select pg_temp.hides('the archive', 'select * from rdq.archived_groups()');

-- The mask for the tenant takes the line break, without which the row would not be known for one.
select pg_temp.hear();
select pg_temp.die(1, 'Sync', format(E'cannot sync the tenant %s\nDETAIL: Failing row contains (Kim Lee)', t.name))
from unnest('{acme,globex,initech,umbrella,hooli}'::text[]) t (name);
select pg_temp.hides('a folded cause', 'select * from rdq.causes() where dead = 5', 'cannot sync the tenant <[*]>');
select pg_temp.hear();
select is(string_agg(distinct i.message, ', '), 'cannot sync the tenant <*>', 'its events have the redacted pattern')
from rdq.incident_record i
where i.error_type = 'Sync';

select pg_temp.put('snoozed');
select rdq.snooze(c.task_id, c.claim_token, '1 hour', 'no customer ''Kim Lee''') from rdq.claim('{q}', 'tester') c;
select pg_temp.put('released');
select rdq.release(array[c.task_id], array[c.claim_token], 'shutdown', '0') from rdq.claim('{q}', 'tester') c;
select rdq.release(array[c.task_id], array[c.claim_token], 'no customer ''Kim Lee''', '10 seconds')
from rdq.claim('{q}', 'tester') c;
select pg_temp.hides(
  format('%s of a task that was %s', f.name, l.lane),
  format('select w.* from rdq.tasks t, rdq.%s(t.task_id) w where t.lane = %L', f.name, l.lane)
)
from unnest('{why,why_waiting}'::text[]) f (name), unnest('{snoozed,released}'::text[]) l (lane);
select pg_temp.hides('the doctor on releases', 'select * from rdq.doctor() where finding ~ ''handed back''');
select rdq.cancel(d.task_id) from rdq.due d where d.queue = 'q';

select rdq.alter_queue('q', '{"recover": true, "max_attempts": 1}');
select pg_temp.down(529), pg_temp.lose('a', 8), pg_temp.live('5 minutes');
select pg_temp.down(401, more => '{"message": "no customer ''Kim Lee''"}'), pg_temp.live('5 minutes', 2);
select pg_temp.hides(r.place || ' on the latest probe', r.query)
from (
  values
    ('recoveries', 'select * from rdq.recoveries()'),
    ('the doctor', 'select * from rdq.doctor() where finding ~ ''not recovered'''),
    ('why', 'select w.* from rdq.tasks t, rdq.why(t.task_id) w where t.lane = ''a'''),
    ('the advice', 'select a.* from rdq.causes() c, rdq.cause_advice(c.queue, c.fingerprints) a'),
    ('the standing',
      'select s.* from rdq.causes c, rdq.cause_standing(jsonb_build_object(''queue'', ''q'', ''cause'', c.cause)) s')
) r (place, query);

select rdq.alter_queue('q', '{"recover": null}');
select rdq.submit('q', 'upload', 'x') from generate_series(1, 60);
do $$
begin
  for round in 1 .. 4 loop
    perform rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'well', 10) c;
    perform rdq.fail(c.task_id, c.claim_token, 'E', 'no customer ''Kim Lee''') from rdq.claim('{q}', 'sick', 5) c;
  end loop;
end
$$;
select pg_temp.hides('a failing runner', 'select * from rdq.failing_runners()');

update rdq.event_target set problem = 'no customer ''Kim Lee''';
select pg_temp.hides('the doctor on events', 'select * from rdq.doctor() where finding ~ ''cannot submit''');
insert into rdq.upkeep_fault values ('retention', 'q', now(), '1 second', 'P0001', 'no customer ''Kim Lee''', false);
select pg_temp.hides('the doctor on upkeep', 'select * from rdq.doctor() where finding ~ ''upkeep fails''');

select * from finish();
rollback;
