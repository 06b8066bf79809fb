-- A new column that can hold somebody's text belongs into one of these lists, and into sql/erasure unless it is harmless.
-- Unless it is harmless, it also needs "set statistics 0".
begin;
select plan(5);

create temporary table declared as
select split_part(c.name, '.', 1) as relation, split_part(c.name, '.', 2) as name, l.is_harmless
from (values (false,
  -- Deleted with the task. Terms are masked in the errors of other tasks.
  'task.payload task.content_type task.headers task.dedupe_key task.lane task.first_payload_hash dedupe.key_hash dead_event.key_hash
  attempt.error_type attempt.message attempt.stack attempt.detail stack.content dead.error_type dead.message archived.error_type archived.message
  origin.likeness origin.content trip.digest trip.full_digest trip.locator run_edit.edit
  saved_value.value saved_value.problem saved_value.began_with '
  -- Copies, which are found by the ids and by the terms.
  'audit.filter audit.before audit.after run.patch redriven.letter redriven.route outbox.event incident_log.text incident_record.message '
  -- Masked by the terms.
  'audit.reason run.filter run.reason run.state_reason queue.pause_reason lane.lane lane.pause_reason gate.lane
  cause_note.note cause_note.ticket_url death_count.error_type incident_record.lane incident_record.error_type event_target.problem
  recovery_cause.stop_reason token.note '
  -- Settings, which an erasure names if they have a term.
  'queue.error_rules endpoint.url endpoint.headers endpoint.response_rules '
  -- Emptied before an erasure.
  'upkeep_fault.message '
  -- Secrets and hashes, which an erasure leaves.
  'endpoint.secret token.secret_hash key_end.key_hash source.problem'
), (true,
  -- Harmless: names of queues, code, workers and operators.
  '*.queue *.queues *.to_queue *.handler *.to_handler *.first_handler *.handler_version *.to_handler_version *.code_version *.runner *.actor
  audit.login cause_note.noted_by cause_note.resolved_in cause_note.old_versions recovery_cause.stopped_by *.versions
  incident_record.healed_under incident_record.worked_under incident_record.fix_version
  runner.host runner.version runner.role access.rolname token.role_name trip.destination source.broker source.listening source.awaited_groups source.findings '
  -- Harmless: rdq's own words, counts and hashes.
  '*.fingerprint *.state *.kind *.outcome *.error_class *.setting attempt.late_outcome attempt.extra dead.reason archived.reason death_count.reason
  access.capability audit.action incident_log.action batch.fate batch.waits_for incident_record.cause outbox.key stack.key loose_stack.key
  run.verb run.states run.state_code run.edit run.window_name run.left_out run.skipped_why run.request_hash claim_request.key queue_count.counts
  incident_record.announced incident_news.cause outcome.errors
  *.stamp token.id token_use.id ended_session.id upkeep_fault.part upkeep_fault.subject upkeep_fault.code '
  -- Harmless: other settings.
  'queue.on_version_mismatch queue.lane_by queue.lane_order queue.lane_on_dead queue.breaker queue.redact queue_setting.value
  event_target.target declared_policy.policy declaration.digest'
)) l (is_harmless, names), regexp_split_to_table(l.names, E'\\s+') c (name);

create temporary view textual as
select c.relname::text as relation, a.attname::text as name, a.attstattarget is distinct from 0 as is_sampled
from pg_class c
join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
join pg_type t on t.oid = a.atttypid
where c.relnamespace = 'rdq'::regnamespace and c.relkind in ('r', 'p', 'm')
  and coalesce(nullif(t.typelem, 0), t.oid) <> all ('{bool, int2, int4, int8, float8, numeric, uuid, timestamptz, interval, xid8, oid, regrole}'::regtype[]);

select is_empty($$ select t.* from textual t where not exists (select from declared d where d.relation in (t.relation, '*') and d.name in (t.name, '*')) $$,
  'each column of text, JSON or bytes is declared');
select is_empty($$ select d.* from declared d where not exists (select from textual t where d.relation in (t.relation, '*') and d.name in (t.name, '*')) $$,
  'and each that is declared exists');

-- The type of an error is a name in the code. Lists of causes are planned by its statistics.
select is_empty(
  $$ select t.* from textual t join declared d using (relation, name) where t.is_sampled and not d.is_harmless and name <> 'error_type' $$,
  'pg_stats gets no samples of a column that is not harmless');
select set_eq(
  $$ select c.relname::text from pg_class c join pg_index i on i.indexrelid = c.oid join pg_attribute a on a.attrelid = c.oid
     where c.relnamespace = 'rdq'::regnamespace and i.indkey[a.attnum - 1] = 0 and a.attstattarget is distinct from 0 $$,
  '{dead_to_withdraw, archived_to_withdraw, trip_by_offset, trip_presumed}'::text[],
  'nor of an expression, except for the names of queues and the offsets of brokers');
select is_empty($$ select stxname from pg_statistic_ext where stxnamespace = 'rdq'::regnamespace $$, 'and there are no extended statistics');

select * from finish();
rollback;
