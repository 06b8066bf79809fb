-- One row for a change, with who and why; none for what is refused or changes nothing. A function that is new in one of
-- these capabilities has to be told here what it does.
begin isolation level read committed;  -- as rdq.drop_queue asks for
\ir ../../helpers/common.psql

create role rdq_test_ada;
select rdq.create_queue('q', '{"lease": 10, "lane_order": "strict"}');
select rdq.submit('q', 'stays', 'x', run_at => '2999-01-01');
select rdq.submit('q', 'h', 'x', task_id => md5('presumed')::uuid);
select rdq.complete(task_id, claim_token) from rdq.claim(array['q'], 'intake');
update rdq.attempt set detail = '{"presumed": true}' where task_id = md5('presumed')::uuid;

create function pg_temp.dead(lane text default null) returns uuid
language sql
return rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}', lane => lane);
create function pg_temp.start(verb text, filter jsonb, options jsonb default '{}') returns uuid
language sql
return (select r.run_id from rdq.start_run(verb, filter, options || '{"reason": "why"}') r);
create function pg_temp.start_with(verb text, task_ids uuid[]) returns uuid
language sql
return (select r.run_id from rdq.start_run(verb, '{}', '{"reason": "why"}', task_ids) r);
create function pg_temp.run() returns uuid
language sql
begin atomic
  select r.run_id from rdq.runs r where r.state in ('RUNNING', 'PAUSED') order by r.began_at desc limit 1;
end;

-- Written by others than operators: what a run says of its batches and its end.
create temporary table automatic (action text);
insert into automatic values
  ('finish_redrive'), ('skip_redrive'), ('halt_redrive'), ('purge_batch'), ('cancel_where'), ('retry_now_batch'),
  ('archive_many'), ('restore_many'), ('cancel_many'), ('purge_many');

-- prepare is not looked at; act makes one change; idle is refused, or changes nothing any more.
-- The name is the function's, followed by the audit's action if that is another.
create temporary table sample (
  place integer generated always as identity, name text, prepare text, act text, idle text[], rows integer default 1
);
insert into sample (name, prepare, act, idle) values
  ('create_queue', null, 'rdq.create_queue(''new'')',
    E'{rdq.create_queue(''new''), "rdq.create_queue(''new'', ''{\\"max_attempts\\": 8}'')", rdq.create_queue(''NEW'')}'),
  ('alter_queue', null, 'rdq.alter_queue(''q'', ''{"max_attempts": 3}'')',
    E'{"rdq.alter_queue(''q'', ''{\\"max_attempts\\": 3}'')", "rdq.alter_queue(''q'', ''{}'')",
      "rdq.alter_queue(''q'', ''{\\"max_attempts\\": 0}'')", "rdq.alter_queue(''none'', ''{}'')"}'),
  ('drop_queue', null, 'rdq.drop_queue(''new'')', '{rdq.drop_queue(''new''), rdq.drop_queue(''q'')}'),
  ('pause_queue', null, 'rdq.pause_queue(''q'', reason => ''why'')',
    '{"rdq.pause_queue(''q'', reason => ''why'')", rdq.pause_queue(''none'')}'),
  ('resume_queue', null, 'rdq.resume_queue(''q'', reason => ''why'')', '{rdq.resume_queue(''q''), rdq.resume_queue(''none'')}'),
  ('set_endpoint', null, 'rdq.set_endpoint(''q'', ''h'', ''https://example.org/'')',
    '{"rdq.set_endpoint(''q'', ''h'', ''https://example.org/'')", "rdq.set_endpoint(''q'', ''h'', ''example.org'')"}'),
  ('drop_endpoint', null, 'rdq.drop_endpoint(''q'', ''h'')', '{"rdq.drop_endpoint(''q'', ''h'')"}'),
  ('drop_policy', $$rdq.declare_policies('{q}', '{"h": {"jitter": 0}}')$$, $$rdq.drop_policy('q', 'h')$$,
    array[$$rdq.drop_policy('q', 'h')$$, $$rdq.drop_policy('none', 'h')$$]),
  ('grant_access', null, 'rdq.grant_access(''rdq_test_ada'', ''viewer'')',
    '{"rdq.grant_access(''rdq_test_ada'', ''viewer'')", "rdq.grant_access(''rdq_test_none'', ''viewer'')"}'),
  ('revoke_access', null, 'rdq.revoke_access(''rdq_test_ada'', ''viewer'')',
    '{"rdq.revoke_access(''rdq_test_ada'', ''viewer'')"}'),
  ('create_token', null, $$rdq.create_token('rdq_test_ada')$$,
    array[$$rdq.create_token('rdq_test_none')$$, $$rdq.create_token('rdq_test_ada', '')$$, $$rdq.create_token('rdq_test_ada', 'a', now())$$]),
  ('revoke_token', null, 'rdq.revoke_token((select t.id from rdq.tokens t))', array[$$rdq.revoke_token('none')$$]),
  ('redrive', 'pg_temp.dead()', 'rdq.redrive(pg_temp.dead(), ''edited'', reason => ''why'')',
    '{"rdq.redrive((select d.task_id from rdq.due d limit 1))", rdq.redrive(gen_random_uuid()),
      "rdq.redrive((select d.task_id from rdq.dead d limit 1), headers => ''[]'')"}'),
  ('cancel', null, 'rdq.cancel((select d.task_id from rdq.due d limit 1), reason => ''why'')',
    '{"rdq.cancel((select d.task_id from rdq.dead d limit 1))", rdq.cancel(gen_random_uuid())}'),
  ('settle_task', null, $$rdq.settle_task(md5('presumed')::uuid, false, 'why')$$, array[$$rdq.settle_task(md5('presumed')::uuid, false)$$]),
  ('start_run start_cancel', $$rdq.submit('q', 'c', 'x')$$, $$pg_temp.start('cancel', '{"handler": "c"}')$$, array[
    $$pg_temp.start('cancel', '{"handler": "c"}')$$, $$pg_temp.start('cancel', '{}')$$,
    $$pg_temp.start('cancel', '{"queue": "none"}')$$]),
  ('retry_now', null, $$rdq.retry_now(rdq.submit('q', 'now', 'x', error => '{"type": "E"}'), 'why')$$,
    array[$$rdq.retry_now((select l.task_id from rdq.retry_list('{"handler": "now"}') l))$$, 'rdq.retry_now(gen_random_uuid())']),
  ('start_run redrive_where', $$rdq.submit('q', 'now', 'x', error => '{"type": "E"}')$$,
    $$pg_temp.start('redrive', '{"handler": "now", "states": "retrying"}', '{"slow_start": false}')$$,
    array[$$pg_temp.start('redrive', '{"states": "retrying"}')$$]),
  ('purge', 'rdq.submit(''q'', ''h'', ''x'')', 'rdq.purge(pg_temp.dead(), reason => ''why'')',
    '{"rdq.purge((select d.task_id from rdq.due d limit 1))", rdq.purge(gen_random_uuid())}'),
  ('archive', null, $$rdq.archive(pg_temp.dead(), 'why')$$, '{rdq.archive((select task_id from rdq.archived)), rdq.archive(gen_random_uuid())}'),
  ('restore', null, $$rdq.restore((select task_id from rdq.archived), 'why')$$, '{rdq.restore(pg_temp.dead())}'),
  ('set_checkpoint', null, $$rdq.set_checkpoint(pg_temp.dead(), '1', 'why')$$,
    array['rdq.set_checkpoint(pg_temp.dead(), null)', $$rdq.set_checkpoint(rdq.uuid_v7(), '1')$$]),
  ('start_run start_archive', null, $$pg_temp.start_with('archive', array[pg_temp.dead()])$$,
    array[$$rdq.preview_run('archive', task_ids => array[pg_temp.dead()])$$]),
  ('start_run start_restore', null, $$pg_temp.start_with('restore', array(select task_id from rdq.archived))$$,
    array[$$pg_temp.start_with('restore', null)$$]),
  ('start_run start_cancel', null, $$pg_temp.start_with('cancel', array[rdq.submit('q', 'h', 'x')])$$,
    array[$$pg_temp.start_with('cancel', array[pg_temp.dead()])$$]),
  ('start_run start_purge', null, $$pg_temp.start_with('purge', array[pg_temp.dead()])$$,
    array[$$pg_temp.start_with('purge', array[gen_random_uuid()])$$]),
  ('start_run start_purge', 'pg_temp.dead()', $$pg_temp.start('purge', '{"queue": "q"}')$$, array[
    $$pg_temp.start('purge', '{"queue": "q"}')$$, $$pg_temp.start('purge', '{}')$$,
    $$pg_temp.start('purge', '{"queue": "none"}')$$]),
  ('start_run start_purge', $$pg_temp.write_dead('q', 1001)$$, $$pg_temp.start('purge', '{"queue": "q"}')$$, array[
    $$rdq.preview_run('purge', '{"queue": "q"}')$$, $$pg_temp.start('purge', '{"queue": "q"}', '{"seen_count": 0}')$$]),
  ('cancel_run cancel_purge', null, $$rdq.cancel_run(pg_temp.run(), 'why')$$,
    array[$$rdq.cancel_run((select run_id from rdq.runs limit 1))$$]),
  ('start_run redrive_where', 'pg_temp.dead() from generate_series(1, 3)',
    $$pg_temp.start('redrive', '{"queue": "q", "states": "dead"}', '{"per_second": 0.001, "slow_start": false}')$$,
    array[
      $$rdq.preview_run('redrive', '{"queue": "q"}')$$, $$pg_temp.start('redrive', '{}')$$,
      $$pg_temp.start('redrive', '{"queue": "none"}')$$]),
  ('alter_run alter_redrive', null, $$rdq.alter_run(pg_temp.run(), 0.002, 'why')$$,
    array['rdq.alter_run(pg_temp.run(), 0.002)', 'rdq.alter_run(pg_temp.run(), 0)']),
  ('pause_run pause_redrive', null, $$rdq.pause_run(pg_temp.run(), 'why')$$,
    '{rdq.pause_run(pg_temp.run()), rdq.pause_run(gen_random_uuid())}'),
  ('resume_run resume_redrive', null, $$rdq.resume_run(pg_temp.run(), 'why')$$,
    '{rdq.resume_run(pg_temp.run()), rdq.resume_run(gen_random_uuid())}'),
  ('cancel_run cancel_redrive', null, $$rdq.cancel_run(pg_temp.run(), 'why')$$,
    '{rdq.cancel_run((select run_id from rdq.runs limit 1)), rdq.cancel_run(gen_random_uuid())}'),
  ('set_lane', null, $$rdq.set_lane('q', 'l', '{"weight": 2}', 'why')$$,
    array[$$rdq.set_lane('q', 'l', '{"weight": 2}')$$, $$rdq.set_lane('q', 'l', '{"weight": 0}')$$, $$rdq.set_lane('q', 'm', null)$$]),
  ('pause_lane', null, $$rdq.pause_lane('q', 'l', 'why')$$, array[$$rdq.pause_lane('q', 'l', 'why')$$, $$rdq.pause_lane('none', 'l')$$]),
  ('resume_lane', null, $$rdq.resume_lane('q', 'l', 'why')$$, array[$$rdq.resume_lane('q', 'l')$$]),
  ('skip', null, $$rdq.skip(pg_temp.dead('l'), 'why')$$, '{rdq.skip(pg_temp.dead()), rdq.skip(gen_random_uuid())}'),
  ('start_run redrive_where', $$pg_temp.dead('l')$$, $$pg_temp.start('redrive', '{"queue": "q", "lane": "l"}')$$, '{}'),
  ('correct_times', $$pg_temp.dead(); update rdq.dead set dead_at = now() + '1 hour'$$, $$rdq.correct_times('q', 'why')$$,
    array[$$rdq.correct_times('q')$$, $$rdq.correct_times('none')$$]),
  ('regroup', 'pg_temp.dead(); update rdq.dead set fingerprint = ''0123456789abcdef''', $$rdq.regroup('q', reason => 'why')$$,
    array[$$rdq.regroup('q')$$, $$rdq.regroup('none')$$]),
  ('note_cause', 'pg_temp.dead()', $$rdq.note_cause('q', (select min(fingerprint) from rdq.dead), 'ACKNOWLEDGED')$$,
    array[$$rdq.note_cause('q', (select min(fingerprint) from rdq.dead), 'ACKNOWLEDGED')$$, $$rdq.note_cause('q', 'none')$$]),
  ('stop_recovery', $$rdq.alter_queue('q', '{"recover": true}')$$, $$rdq.stop_recovery('q', (select min(fingerprint) from rdq.dead), 'why')$$,
    array[$$rdq.stop_recovery('q', (select min(fingerprint) from rdq.dead))$$, $$rdq.stop_recovery('q', 'none')$$]),
  ('resume_recovery', null, $$rdq.resume_recovery('q', (select min(fingerprint) from rdq.dead), 'why')$$,
    array[$$rdq.resume_recovery('q', (select min(fingerprint) from rdq.dead))$$]),
  ('import_tasks', 'pg_temp.dead()', $$rdq.import_tasks(jsonb_build_array(
    rdq.envelope((select task_id from rdq.dead limit 1)) || jsonb_build_object('id', rdq.uuid_v7())), reason => 'why')$$,
    array[$$rdq.import_tasks(jsonb_build_array(rdq.envelope((select task_id from rdq.dead limit 1))))$$, $$rdq.import_tasks('[{}]')$$]),
  ('erase_many erase', $$rdq.submit('q', 'h', 'x', task_id => md5('erased')::uuid)$$, $$rdq.erase_many(array[md5('erased')::uuid], reason => 'why')$$,
    array[$$rdq.erase_many(array[md5('erased')::uuid])$$, $$rdq.erase_many(null)$$]),
  ('purge_audit', 'count(*) from pg_temp.age_audit()', 'rdq.purge_audit(''1 year'', reason => ''why'')',
    '{rdq.purge_audit(''1 year''), rdq.purge_audit(''1 hour'')}');
-- These are no changes of an operator: whoever calls them does what any worker does.
insert into sample (name, act, idle, rows) values
  ('reclaim', 'rdq.reclaim()', '{}', 0),
  ('tick', 'rdq.tick()', '{}', 0),
  ('upkeep', 'rdq.upkeep()', '{}', 0);
-- These change nothing here. What a step and a revert leave in the audit is tested in actions/.
insert into sample (name, act, idle, rows) values
  ('preview_run', $$rdq.preview_run('redrive', '{"queue": "q"}', '{"seen_at": "infinity"}')$$, '{}', 0),
  ('advance_run', 'rdq.advance_run(gen_random_uuid())', '{}', 0),
  ('revert_run', 'rdq.revert_run(gen_random_uuid())', '{}', 0),
  ('resume_queue', $$rdq.resume_queue('q', seen_at => '-infinity')$$, '{}', 0),
  ('resume_lane', $$rdq.resume_lane('q', 'l', seen_at => '-infinity')$$, '{}', 0),
  ('pause_lane', $$rdq.pause_lane('q', 'l', seen_at => '-infinity')$$, '{}', 0);

create function pg_temp.age_audit() returns void
language sql
begin atomic
  insert into rdq.audit (at, actor, action, affected) values (now() - interval '2 years', 'nobody', 'cancel', 1);
end;

-- What a statement leaves in the audit, whether it is refused or not. An error that is not of rdq is a mistake here.
create function pg_temp.rows_of(statement text) returns setof rdq.audit
language plpgsql
as $$
declare
  last_id constant bigint := (select max(a.id) from rdq.audit a);
  error record;
begin
  error := pg_temp.error_of('select ' || statement);
  if error.code not like 'RD%' then
    raise exception '% fails: %', statement, error.message;
  end if;
  return query
  select a.* from rdq.audit a where a.id > last_id and a.action not in (select t.action from automatic t);
end
$$;

create function pg_temp.check_one(s sample) returns setof text
language plpgsql
as $$
declare
  statement text;
  takes_reason constant boolean := exists (
    select from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace and p.proname = split_part(s.name, ' ', 1)
      and p.proargnames && '{reason,options}'
  );
begin
  perform pg_temp.error_of('select ' || s.prepare) where s.prepare is not null;
  return query
  select is(
    array_agg(concat_ws(' ', a.actor, a.action, a.reason)),
    array_fill(concat_ws(' ', 'ada', split_part(s.name, ' ', -1), case when takes_reason then 'why' end), array[s.rows]), s.act)
  from pg_temp.rows_of(s.act) a
  where s.rows > 0
  having s.rows > 0;
  if s.rows = 0 then
    return query select is(count(*), 0::bigint, s.act) from pg_temp.rows_of(s.act);
  end if;
  foreach statement in array s.idle loop
    return query select is(count(*), 0::bigint, 'no row: ' || statement) from pg_temp.rows_of(statement);
  end loop;
end
$$;

select plan(1 + count(*)::integer + sum(cardinality(s.idle))::integer) from sample s;

select is_empty(
  $$
    select n.name
    from rdq._capabilities() c
    cross join unnest(c.names) n (name)
    where c.capability in ('operator', 'admin')
      and n.name not like E'\\_%'
      and n.name <> 'tokens'
      and n.name not in (select split_part(s.name, ' ', 1) from sample s)
  $$,
  'every function of an operator or an admin is looked at here');

set local rdq.actor = 'ada';
create function pg_temp.check_all() returns setof text
language plpgsql
as $$
declare
  s sample;
begin
  for s in select * from sample order by place loop
    return query select pg_temp.check_one(s);
  end loop;
end
$$;
select pg_temp.check_all();

select * from finish();
rollback;
