-- Every kind of row that a database of a release can have. It needs the psql variables worker and gone, two roles.
select rdq.version() like '0.2.%' as since_0_2, to_regclass('rdq.run') is not null as has_runs,
  to_regproc('rdq.redrive_where') is null as has_only_runs \gset
select rdq.create_queue('plain');
select rdq.create_queue('every.setting', '{"max_attempts": 2, "ambiguous_attempts": 1, "vanish_limit": 1, "max_releases": 0,
  "backoff_base": "1 second", "backoff_factor": 3, "backoff_cap": "1 minute", "ladder": ["1 second", "1 hour"], "jitter": 0,
  "lease": "1 hour", "handler_timeout": "30 seconds", "give_up_after": "1 day",
  "error_rules": [{"match": "Net*", "class": "TRANSIENT"}], "keep_succeeded": "forever", "keep_dead": "90 days",
  "max_payload_bytes": 1000, "on_version_mismatch": "dead", "notify": false}');
select rdq.create_queue('a-b'), rdq.create_queue('ab'), rdq.create_queue('a.b'), rdq.create_queue('a_b');
select rdq.pause_queue('a-b', 'why');

select rdq.submit('plain', 'h', 'text'), rdq.submit('plain', 'h', '{"a": 1}'::json), rdq.submit('plain', 'h', '\x00ff'::bytea),
  rdq.submit('plain', 'h', 'x', headers => '{"traceparent": "t"}', content_type => 'text/csv', handler_version => '7', max_attempts => 3);
select rdq.submit('a-b', 'later', 'x', run_at => '2999-01-01', give_up_at => '2999-02-01', dedupe_key => 'key');
select rdq.submit('every.setting', 'retried', 'x', error => '{"type": "NetError", "message": "m", "stack": "s", "detail": {"a": 1}}');
select count(*) from rdq.submit_many('ab', (select jsonb_agg(jsonb_build_object('handler', 'h', 'payload', n)) from generate_series(1, 20) n));
select rdq.submit('a.b', 'dies', 'x', error => jsonb_build_object('type', 'E' || n, 'message', 'order ' || n || ' füür "x"', 'class', 'PERMANENT'))
from generate_series(1, 8) n;

-- In flight, expired, succeeded, failed, released, vanished.
select count(*) from rdq.claim('{ab}', 'holder', 2, lease => '1 day', code_version => 'v1');
select count(*) from rdq.claim('{ab}', 'expired', 1);
update rdq.lease set expires_at = now() - interval '1 hour' where runner = 'expired';
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{every.setting,plain}', 'w', 2) c;
create temporary table held as select * from rdq.claim('{a_b,plain}', 'w', 3);
select f.* from held h cross join lateral rdq.fail(h.task_id, h.claim_token, 'E', 'm', 's', '{"a": 1}', 'TRANSIENT', '1 hour') f limit 1;
select rdq.release(array[h.task_id], array[h.claim_token], 'shutdown', '1 hour') from held h offset 1 limit 1;

-- Dead, for every reason.
insert into rdq.task (id, queue, handler, payload, max_attempts, created_at)
select md5(r.reason)::uuid, 'a.b', 'dead', 'x', 1, '2026-01-01Z'
from unnest('{EXHAUSTED,PERMANENT,AMBIGUOUS,DEADLINE,VANISHED,UNROUTABLE,CANCELLED}'::text[]) r (reason);
insert into rdq.attempt (task_id, attempt_no, life, queue, outcome, error_class, error_type, message, runner, started_at, finished_at, claim_token, late_outcome, late_at)
select md5(r.reason)::uuid, 1, 0, 'a.b', 'FAILED', 'AMBIGUOUS', 'E', 'm', 'w', '2026-01-01Z', '2026-01-01 00:01Z', gen_random_uuid(), 'SUCCEEDED', '2026-01-01 00:02Z'
from unnest('{EXHAUSTED,PERMANENT,AMBIGUOUS,DEADLINE,VANISHED,UNROUTABLE,CANCELLED}'::text[]) r (reason);
insert into rdq.dead (task_id, queue, handler, life, dead_at, reason, error_class, error_type, message, fingerprint)
select md5(r.reason)::uuid, 'a.b', 'dead', 0, '2026-01-01 00:01Z', r.reason, 'AMBIGUOUS', 'E', 'm', rdq.fingerprint('dead', 'E', 'm')
from unnest('{EXHAUSTED,PERMANENT,AMBIGUOUS,DEADLINE,VANISHED,UNROUTABLE,CANCELLED}'::text[]) r (reason);

-- Redrives in every state, and one of one task with an edit.
\if :has_only_runs
\set paced 'rdq.start_run(''redrive'', ''{"queue": "a.b", "handler": "dies"}'', ''{"per_second": 0.001, "slow_start": false}'')'
select rdq.start_run('redrive', '{"queue": "a.b", "dead_reason": "EXHAUSTED"}');
select rdq.pause_run(r.run_id, 'why') from :paced r;
select rdq.cancel_run(r.run_id) from :paced r;
select from :paced;
\else
select rdq.redrive_where('a.b', dead_reason => 'EXHAUSTED');
select rdq.pause_redrive(r.redrive_id, 'why') from rdq.redrive_where('a.b', handler => 'dies', per_second => 0.001) r;
select rdq.cancel_redrive(r.redrive_id) from rdq.redrive_where('a.b', handler => 'dies', per_second => 0.001) r;
select rdq.redrive_where('a.b', handler => 'dies', per_second => 0.001, canary => 1);
\endif
\if :has_runs
insert into rdq.run
select (jsonb_populate_record(r, '{"run_id": "00000000-0000-7000-8000-000000000001", "state": "HALTED", "state_reason": "1 of 1"}')).*
from rdq.run r limit 1;
\else
insert into rdq.redrive_run
select (jsonb_populate_record(r, '{"redrive_id": "00000000-0000-7000-8000-000000000001", "state": "HALTED", "state_reason": "1 of 1"}')).*
from rdq.redrive_run r limit 1;
\endif
select rdq.redrive(md5('CANCELLED')::uuid, 'edited', reason => 'why');

select rdq.set_endpoint('plain', 'hook', 'https://example.org/hook', headers => '{"authorization": "x"}', secret => 'env:SECRET',
  response_rules => '[{"status": "409", "class": "SUCCEEDED"}]');
select rdq.runner_seen('runner-1', 'host', '0.1.0', 'v1', '{plain,ab}', 8, 2, 1);
select rdq.grant_access(:'worker', 'worker', '{plain,a*}'), rdq.grant_access(:'worker', 'viewer');
select rdq.grant_access(:'gone', 'operator');
drop owned by :"gone";
drop role :"gone";
insert into rdq.low_water values ('plain', now(), now(), now(), now(), '{}') on conflict do nothing;
insert into rdq.queue_count values (now(), '1 second', '[]');
insert into rdq.audit (at, actor, action, affected) values ('2024-01-01Z', 'nobody', 'old', 1);

-- A task that was edited twice.
select rdq.submit('plain', 'edited', 'first', task_id => md5('edited')::uuid, error => '{"type": "E", "class": "PERMANENT"}');
select rdq.redrive(md5('edited')::uuid, 'second');
select rdq.cancel(md5('edited')::uuid);
select rdq.redrive(md5('edited')::uuid, 'third');

\if :since_0_2
select rdq.create_queue('lanes', '{"lane_order": "strict", "lane_per_second": 100, "redact": ["$.card"]}');
select rdq.set_lane('lanes', 'a', '{"weight": 2}'), rdq.pause_lane('lanes', 'c', 'why');
select rdq.submit('lanes', 'h', '{"card": 1}'::json, lane => l) from unnest('{a,a,b,b,c}'::text[]) l;
select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{lanes}', 'w', 1) c;
select count(*) from rdq.claim('{lanes}', 'laner', 1, lease => '1 day', request_id => 'request');
select rdq.note_cause('a.b', rdq.fingerprint('dead', 'E', 'm'), note => 'known');
\if :has_only_runs
select rdq.start_run('purge', '{"queue": "a.b", "dead_reason": "DEADLINE"}');
\else
select rdq.start_purge('a.b', dead_reason => 'DEADLINE');
insert into rdq.redrive_passed select r.redrive_id, gen_random_uuid() from rdq.redrive_run r limit 1;
\endif
select rdq.create_token(:'worker', 'somebody');
insert into rdq.token_use select id, now() from rdq.token on conflict do nothing;
\endif

-- What came after 0.2.0, as far as the release has it.
select to_regclass('rdq.archived') is not null as has_archive, to_regclass('rdq.source') is not null as has_brokers,
  to_regclass('rdq.stack') is not null as has_stacks \gset

\if :has_archive
select rdq.archive(md5('UNROUTABLE')::uuid, 'later');
select rdq.end_session('\x01', now() + interval '1 day');
select rdq.cancel(l.task_id) from rdq.lease l where l.runner = 'laner';
select rdq.create_queue('told', '{"on_dead": {"queue": "plain", "handler": "chat"}, "on_event": {"queue": "plain", "handler": "chat"}}');
select rdq.submit('told', 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}') from generate_series(1, 3);
\if :has_only_runs
select rdq.start_run('redrive', '{"queue": "told"}');
\else
select rdq.dlq_redrive('{"queue": "told"}', '{"canary": 1, "fail_fast": true}');
\endif
insert into rdq.spared values ('ab', now());
select rdq.create_queue('long', '{"max_attempts": 100, "backoff_base": 0, "jitter": 0}');
select rdq.submit('long', 'h', 'x');
select $$ select rdq.fail(task_id, claim_token, 'E', 'm', repeat(E'at frame\n', 100), null, 'TRANSIENT') from rdq.claim('{long}', 'w') $$
from generate_series(1, 40) \gexec
\endif

\if :has_brokers
select rdq.create_queue('billing'), rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 hour');
select rdq.take_in('billing', jsonb_build_array(jsonb_build_object('id', overlay(md5(n::text) placing '5' from 13)::uuid, 'destination', 'orders')),
  '{body}', '{origin}')
from generate_series(1, 2) n;
select rdq.redrive(overlay(md5('1') placing '5' from 13)::uuid);
select array_agg(task_id) as ids, array_agg(claim_token) as tokens from rdq.claim('{billing}', 'intake') \gset
select rdq.origins(:'ids', :'tokens');
select rdq.sent(:'ids', :'tokens', '{orders}');
\endif

select to_regclass('rdq.selection') is not null as has_selections \gset

\if :has_selections
select rdq.create_queue('slow');
select rdq.submit('slow', 'h', '{}'::json, error => '{"type": "E", "class": "PERMANENT"}') from generate_series(1, 20);
select redrive_id from rdq.redrive_many(array(select task_id from rdq.failures where queue = 'slow'), patch => '{"a": 1}') \gset
select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{slow}', 'w');
select rdq.pause_redrive(:'redrive_id'), rdq.resume_redrive(:'redrive_id');
\endif

select to_regproc('rdq.source_findings') is not null as since_0_3 \gset

\if :since_0_3
-- Keys whose tasks have ended, are dead, run and wait.
select rdq.create_queue('keyed');
select rdq.submit('keyed', 'h', 'x', dedupe_key => 'succeeded');
select rdq.complete(task_id, claim_token) from rdq.claim('{keyed}', 'w');
select rdq.cancel(rdq.submit('keyed', 'h', 'x', dedupe_key => 'dead'));
select rdq.submit('keyed', 'h', 'x', dedupe_key => 'runs');
select count(*) from rdq.claim('{keyed}', 'keyer', lease => '1 day');
select rdq.submit('keyed', 'h', 'x', dedupe_key => 'waits');

-- Trips whose consumer has read them and has not, a letter that matches neither, and a finding.
select rdq.create_queue('followed'), rdq.source_seen('followed', 'kafka', true, '5 minutes', '1 hour', '{"orders": true}');
select rdq.source_findings('followed', '{another group reads orders}');
select rdq.take_in('followed', jsonb_build_array(jsonb_build_object('id', overlay(md5('trip' || n) placing '5' from 13)::uuid, 'destination', 'orders')),
  array[('body' || n)::bytea], '{origin}')
from generate_series(1, 2) n;
select rdq.redrive(task_id) from rdq.dead where queue = 'followed';
select array_agg(task_id) as ids, array_agg(claim_token) as tokens from rdq.claim('{followed}', 'intake', 2) \gset
select rdq.origins(:'ids', :'tokens');
select rdq.sent_to(:'ids', :'tokens', '{orders,orders}', array['{"at": 1}', '{"at": 2}']::jsonb[]);
select rdq.sighted('followed', array[task_id], array[attempt_no], '{true}', '{true}') from rdq.unread('followed', 'orders') where locator = '{"at": 1}';
select rdq.take_in('followed', jsonb_build_array(jsonb_build_object('id', overlay(md5('stranger') placing '5' from 13)::uuid, 'destination', 'orders')),
  '{another}', '{origin}');

-- A cause that was announced to a queue that refuses the event, which therefore waits in the outbox.
select rdq.create_queue('narrow', '{"max_payload_bytes": 1}');
select rdq.create_queue('unheard', '{"on_event": {"queue": "narrow", "handler": "chat"}}');
select rdq.submit('unheard', 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}');
\endif

select to_regclass('rdq.streak') is not null as since_revision_7 \gset

\if :since_revision_7
select rdq.create_queue('joined', '{"dedupe_while": "waiting"}');
insert into rdq.streak values ('joined', 'w', now(), 1, null) on conflict do nothing;
\endif

\if :has_runs
-- A run that has yet to apply its edits, and a retraction that waits for its run.
select rdq.create_queue('edits'), rdq.pause_queue('edits');
select rdq.submit('edits', 'h', '{}'::json, error => '{"type": "E", "class": "PERMANENT"}') as id \gset
select run_id from rdq.start_run('redrive', task_ids => array[:'id'::uuid], payloads => array['{"a": 1}'::jsonb]) \gset
insert into rdq.retraction values ('billing', :'run_id', gen_random_uuid(), now(), :'id', 0);

-- An outage that recovery follows, and a death that it has yet to see.
select rdq.create_queue('outage', '{"recover": true, "max_attempts": 1}');
select rdq.submit('outage', 'h', 'x') from generate_series(1, 3);
select rdq.fail(task_id, claim_token, 'http.503', error_class => 'TRANSIENT') from rdq.claim('{outage}', 'w', 2);
select rdq._recover(100, '{outage}');
select rdq.fail(task_id, claim_token, 'http.503', error_class => 'TRANSIENT') from rdq.claim('{outage}', 'w');
\endif

select to_regclass('rdq.trip_silent') is not null as since_0_5 \gset

\if :since_0_5
-- Incidents that a tick has recorded, announced and begun to probe; a key that has ended; and a death that is only noted so far.
select rdq.submit('outage', 'other', 'x', dedupe_key => 'ended');
select rdq.complete(task_id, claim_token) from rdq.claim('{outage}', 'w');
select rdq.tick(queues => '{outage,unheard}');
select rdq.submit('outage', 'h', 'x');
select rdq.fail(task_id, claim_token, 'http.503', error_class => 'TRANSIENT') from rdq.claim('{outage}', 'w');

-- A cause whose recovery was stopped.
select rdq.create_queue('stopped', '{"recover": true, "max_attempts": 1}'), rdq.submit('stopped', 'h', 'x');
select rdq.fail(task_id, claim_token, 'http.503', error_class => 'TRANSIENT') from rdq.claim('{stopped}', 'w');
select rdq.stop_recovery('stopped', fingerprint, 'why') from rdq.dead where queue = 'stopped';

-- A key with two holders: one runs, and one waits for it.
select rdq.submit('joined', 'h', 'x', dedupe_key => 'twice');
select count(*) from rdq.claim('{joined}', 'joiner', lease => '1 day');
select rdq.submit('joined', 'h', 'y', dedupe_key => 'twice');

-- A trip whose round another letter has taken over, and periodic work that has failed.
update rdq.trip set has_successor = true where queue = 'billing';
insert into rdq.upkeep_fault values ('retention', 'plain', now() - interval '1 hour', '1 second', '55P03', 'lock timeout', true);
\endif

select to_regproc('rdq.withdraw') is not null as since_0_6 \gset

\if :since_0_6
-- A task that was withdrawn while it ran, with its replacement; a dead letter with a key; and a task that is claimed ahead.
select rdq.create_queue('visits'), rdq.submit('visits', 'h', 'Monday', dedupe_key => 'moved');
select count(*) from rdq.claim('{visits}', 'reminder', lease => '1 day');
select rdq.withdraw('visits', 'moved');
select rdq.submit('visits', 'h', 'Tuesday', dedupe_key => 'moved');
select rdq.submit('visits', 'h', 'Friday', dedupe_key => 'dead', error => '{"type": "E", "class": "PERMANENT"}');
select rdq.create_queue('ahead', '{"lease": "1 hour"}'), rdq.submit('ahead', 'h', 'x');
select count(*) from rdq.claim_ahead('{ahead}', 'prefetcher', 1);
\endif

select to_regclass('rdq.withdrawal') is not null as since_revision_24,
  to_regclass('rdq.horizon') is not null as since_revision_27,
  to_regclass('rdq.saved_value') is not null as since_revision_30,
  to_regclass('rdq.dead_event') is not null as since_revision_42 \gset

\if :since_revision_24
update rdq.source set awaited_groups = '{shipping}' where queue = 'billing';
\endif

\if :since_revision_27
-- What ticks and claims write only under an old snapshot.
insert into rdq.horizon values (1, now(), now(), now());
insert into rdq.lane_floor values (rdq._lane_id('plain', 'a'), now(), false, default, 'plain', 1, now(), 1, now(), now());
insert into rdq.gate_spill values (rdq._lane_id('plain', 'a'), 1, now(), 'plain');
insert into rdq.upkeep_mark values ('plain', now(), 'epoch', 'epoch', 'epoch', 'epoch') on conflict do nothing;
\endif

\if :since_revision_30
-- A task that snoozes with a checkpoint and a result, and the deadline of a parked task.
select rdq.create_queue('mailings'), rdq.submit('mailings', 'h', 'x');
select task_id as id, claim_token as token from rdq.claim('{mailings}', 'w') \gset
select rdq.save_checkpoint(:'id', :'token', '60'), rdq.save_result(:'id', :'token', '"sent"');
select rdq.snooze(:'id', :'token', '1 day');
insert into rdq.parked_deadline values (:'id', 1, '2999-01-01');
\endif

\if :since_revision_42
-- A letter whose dead event is held.
select rdq.create_queue('parcels',
  '{"recover": true, "max_attempts": 1, "on_dead": {"queue": "mailings", "handler": "refund"}}');
select rdq.submit('parcels', 'h', 'x', dedupe_key => 'k');
select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT') from rdq.claim('{parcels}', 'w');
\endif

select to_regproc('rdq.declare_policies') is not null as has_policies \gset
\if :has_policies
select rdq.create_queue('charges');
select from rdq.declare_policies('{charges}', '{"charge": {"ambiguous_attempts": 1, "max_attempts": 20}}');
\endif

-- This comes last, because a tick would delete it.
\if :has_stacks
insert into rdq.loose_stack select gen_random_uuid(), key from rdq.stack;
\endif
