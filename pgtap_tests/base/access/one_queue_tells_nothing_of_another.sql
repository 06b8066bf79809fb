begin;
select plan(11);
create role rdq_test_ada;
select rdq.grant_access('rdq_test_ada', 'admin', '{mine}');
select rdq.create_queue('secret'), rdq.create_queue('mine', '{"on_dead": {"queue": "secret", "handler": "secret"}}');
select rdq.alter_queue('mine', '{"on_event": {"queue": "mine", "handler": "tell"}}');
select rdq.submit(q, 'h', 'x') from unnest('{mine, secret, secret, secret}'::text[]) q;
select count(*) from rdq.claim('{mine, secret}', 'shared', 10);
select rdq.runner_seen('shared', 'host', '1', queues => '{mine, secret}', concurrency => 8, in_flight => 3, unreported => 1);
select rdq.runner_seen('any', 'host', '1', concurrency => 8, in_flight => 5);
select rdq.runner_seen('own', 'host', '1', queues => '{mine}', concurrency => 8, in_flight => 2, unreported => 1);
update rdq.event_target set problem = 'queue "secret" is full' where setting = 'on_dead';
\set runners 'select string_agg(concat_ws('' '', runner, in_flight, unreported), '', '' order by runner) from rdq.runners'
select is((:runners), 'any 5 0, own 2 1, shared 3 1', 'the owner sees what runners report');

set local role rdq_test_ada;
select (:runners) as runners, (select to_jsonb(q) from rdq.queues q) as queue,
  (select settings from rdq.queue_settings) as settings, (select jsonb_agg(a) from rdq.audit_log a) as audit,
  (select jsonb_agg(d) from rdq.doctor() d) as doctor
\gset
select rdq.alter_queue('mine', :'settings'::jsonb || '{"max_attempts": 3}');
reset role;
select is(:'runners'::text, 'any 0 0, own 2 1, shared 1 0', 'others see only the tasks of their queues');
select is(:'queue'::jsonb -> 'on_dead', '{"queue": "[rdq:redacted]", "handler": "[rdq:redacted]"}', 'a target elsewhere is redacted');
select is(:'queue'::jsonb -> 'on_event', '{"queue": "mine", "handler": "tell"}', 'unlike one of their own');
select unalike(:'settings'::text, '%secret%', 'in the settings');
select unalike(:'audit'::text, '%secret%', 'in the audit');
select unalike(:'doctor'::text, '%secret%', 'and by the doctor');
select alike(:'doctor'::text, '%on_dead cannot submit%', 'who still tells of its problem');
select is(q.on_dead ->> 'queue' || q.max_attempts, 'secret3', 'settings that are given back keep it') from rdq.queues q where q.queue = 'mine';

select rdq.grant_access('rdq_test_ada', 'producer', '{secret}');
set local role rdq_test_ada;
select on_dead ->> 'handler' as handler from rdq.queues \gset
select rdq.alter_queue('mine', '{"on_dead": null}');
reset role;
select is(:'handler'::text, 'secret', 'who may submit to the target sees it');
select is(q.on_dead, null, 'and null removes it') from rdq.queues q where q.queue = 'mine';

select * from finish();
rollback;
