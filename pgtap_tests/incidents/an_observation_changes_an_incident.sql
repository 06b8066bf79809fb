begin;
\ir ../helpers/common.psql
set local timezone = 'UTC';
select plan(40);

-- Times are those of one day, and "task 1" is an id.
create function pg_temp.in_full(short jsonb) returns jsonb
language sql
return regexp_replace(
  regexp_replace(short::text, '"([0-9]{2}:[0-9]{2})"', E'"2030-01-01T\\1:00+00:00"', 'g'),
  '"task ([0-9])"', E'"00000000-0000-0000-0000-00000000000\\1"', 'g'
)::jsonb;

-- Each case changes this story: three tasks have failed under v1, the last at 10:00. Now a fourth fails at 11:00, and dies.
-- Returns those fields of the incident that are wanted.
create function pg_temp.after(incident jsonb, observation jsonb, wanted jsonb) returns jsonb
language sql
return (
  select jsonb_object_agg(f.key, f.value)
  from jsonb_each(to_jsonb(rdq._with_observation(
    jsonb_populate_record(null::rdq.incident_record, pg_temp.in_full('{"began_at": "09:00", "failed_at": "10:00", "reported_at": "10:00",
      "task_id": "task 3", "streak": 3, "streak_since": "08:00", "versions": ["v1"], "retrying": [], "announced": []}' || incident)),
    jsonb_populate_record(null::rdq._fact, pg_temp.in_full('{"outcome": "failed", "kind": "EXHAUSTED", "task_id": "task 4", "at": "11:00",
      "reported_at": "11:00", "failed_at": "11:00", "code_version": "v1", "versions": ["v1"], "error_class": "AMBIGUOUS",
      "blames_destination": false, "is_extra": false, "is_repeat": false, "was_redriven": false}' || observation)),
    last_success_at => (pg_temp.in_full('{"last_success_at": "08:00"}' || observation) ->> 'last_success_at')::timestamptz,
    had_worked => true
  ))) f
  where wanted ? f.key
);

select is(pg_temp.after(c.incident::jsonb, c.observation::jsonb, c.wanted::jsonb), pg_temp.in_full(c.wanted::jsonb), c.story)
from (values
  ('a new task fails', '{"is_resolving": true}', '{"died_at": "11:00"}',
    '{"streak": 4, "began_at": "09:00", "failed_at": "11:00", "died_at": "11:00", "task_id": "task 4", "failed_again_at": null, "is_resolving": false}'),
  ('a task fails again', '{}', '{"is_repeat": true}', '{"streak": 3, "failed_again_at": "11:00"}'),
  ('the record has never seen its earlier failures', '{}', '{"is_repeat": true, "kind": "SEEN"}', '{"streak": 4}'),
  ('an older failure is read late', '{}', '{"at": "09:30", "failed_at": "09:30", "reported_at": "09:30"}',
    '{"failed_at": "10:00", "reported_at": "10:00", "task_id": "task 3"}'),
  ('a task fails of another cause', '{}', '{"outcome": "changed", "failed_at": "09:30", "is_repeat": true}',
    '{"streak": 3, "failed_at": "10:00", "failed_again_at": "11:00"}'),

  ('a streak stops at fifty', '{"streak": 50}', '{}', '{"streak": 50}'),
  ('a success ends a short streak', '{}', '{"last_success_at": "10:30"}', '{"streak": 1, "streak_since": "10:30", "began_at": "11:00"}'),
  ('and takes five off a long one', '{"streak": 20}', '{"last_success_at": "10:30"}', '{"streak": 16}'),
  ('what recovery follows does not begin anew', '{"state": "RESTING"}', '{"last_success_at": "10:30"}', '{"began_at": "09:00"}'),
  ('nor what was announced', '{"announced_at": "10:00", "announced": ["cause_failing"]}',
    '{"last_success_at": "10:30", "at": "12:00"}', '{"began_at": "09:00", "announced": ["cause_failing"]}'),
  ('but after two quiet hours it may be announced again', '{"announced_at": "10:00", "announced": ["cause_failing", "new_cause"]}',
    '{"last_success_at": "10:30", "at": "12:01"}', '{"announced": ["new_cause"]}'),

  ('a task waits for a retry', '{"retrying": ["task 3", "task 4"]}', '{"kind": "FAILED"}', '{"retrying": ["task 4", "task 3"]}'),
  ('that of an event is not counted', '{}', '{"kind": "FAILED", "is_event": true}', '{"retrying": []}'),
  ('a death ends the wait', '{"retrying": ["task 4"]}', '{}', '{"retrying": []}'),
  ('an extra attempt does not', '{"retrying": ["task 4"]}', '{"kind": "EXTRA", "is_extra": true}', '{"retrying": ["task 4"]}'),
  ('thirty are kept', jsonb_build_object('retrying', array_fill('task 1'::text, '{30}'))::text, '{"kind": "FAILED"}',
    jsonb_build_object('retrying', 'task 4'::text || array_fill('task 1'::text, '{29}'))::text),
  ('and twenty versions', jsonb_build_object('versions', array(select 'old' || generate_series(1, 20)))::text, '{}',
    jsonb_build_object('versions', array(select 'old' || generate_series(2, 20)) || 'v1'::text)::text),

  ('an ordinary retry under a new version tries no fix', '{}', '{"code_version": "v2", "versions": ["v1", "v2"]}',
    '{"fix_version": null, "versions": ["v1", "v2"]}'),
  ('nor does a redrive under the old one', '{}', '{"was_redriven": true}', '{"fix_version": null}'),
  ('a redrive under a new one does', '{}', '{"code_version": "v2", "was_redriven": true}',
    '{"fix_version": "v2", "fix_tried": 1, "fix_failed": 1, "fix_failed_at": "11:00", "fix_was_probed": false}'),
  ('so does a probe', '{}', '{"code_version": "v2", "is_extra": true}', '{"fix_failed_at": "11:00", "fix_was_probed": true}'),
  ('also if it meets another bug', '{}', '{"code_version": "v2", "is_extra": true, "outcome": "changed"}', '{"fix_failed_at": "11:00"}'),
  ('but not if it meets an outage', '{}', '{"code_version": "v2", "is_extra": true, "outcome": "blocked", "is_repeat": true}',
    '{"fix_version": null, "failed_again_at": "11:00"}'),
  ('a probe of an outage tries no fix', '{}',
    '{"code_version": "v2", "is_extra": true, "blames_destination": true, "error_class": "TRANSIENT"}', '{"fix_version": null}'),
  ('whatever it meets', '{}',
    '{"code_version": "v2", "is_extra": true, "blames_destination": true, "outcome": "changed"}', '{"fix_version": null}'),
  ('nor does a redrive', '{}',
    '{"code_version": "v2", "was_redriven": true, "blames_destination": true, "error_class": "TRANSIENT"}', '{"fix_version": null}'),
  ('nor a probe of a refusal', '{}',
    '{"code_version": "v2", "is_extra": true, "blames_destination": true, "error_class": "PERMANENT"}', '{"fix_version": null}'),
  ('but its redrive does', '{}',
    '{"code_version": "v2", "was_redriven": true, "blames_destination": true, "error_class": "PERMANENT"}', '{"fix_failed_at": "11:00"}'),
  ('a task is counted once', '{"fix_version": "v2", "fix_tried": 2, "fix_failed": 2}',
    '{"code_version": "v2", "version_before": "v2", "was_redriven": true}', '{"fix_tried": 2, "fix_failed": 2}'),
  ('the next version is counted anew', '{"fix_version": "v2", "fix_tried": 2, "fix_failed": 2, "fix_failed_at": "10:59"}',
    '{"code_version": "v3", "outcome": "healed"}', '{"fix_version": "v3", "fix_tried": 1, "fix_failed": 0, "fix_failed_at": null}'),
  ('a success in the same redrive leaves the fix failed', '{"fix_version": "v2", "fix_tried": 1, "fix_failed": 1, "fix_failed_at": "10:59"}',
    '{"code_version": "v2", "outcome": "healed"}', '{"fix_tried": 2, "fix_failed": 1, "fix_failed_at": "10:59"}'),
  ('unless it is that of the task that had failed', '{"fix_version": "v2", "fix_tried": 1, "fix_failed": 1, "fix_failed_at": "10:59"}',
    '{"code_version": "v2", "version_before": "v2", "outcome": "healed"}', '{"fix_tried": 1, "fix_failed": 0, "fix_failed_at": null}'),
  ('a later success takes the verdict back', '{"fix_version": "v2", "fix_tried": 1, "fix_failed": 1, "fix_failed_at": "10:58"}',
    '{"code_version": "v2", "outcome": "healed"}', '{"fix_failed_at": null}'),
  ('and so does any after a probe', '{"fix_version": "v2", "fix_tried": 1, "fix_failed": 1, "fix_failed_at": "10:59", "fix_was_probed": true}',
    '{"code_version": "v2", "outcome": "healed"}', '{"fix_failed_at": null}'),

  ('a task succeeds', '{}', '{"outcome": "healed", "failed_at": "09:30", "is_repeat": true}',
    '{"healed_at": "11:00", "healed_under": "v1", "failed_at": "10:00", "failed_again_at": null, "streak": 3}'),
  ('its success is the first word of its failure', '{}', '{"outcome": "healed", "failed_at": "10:30"}',
    '{"failed_at": "10:30", "task_id": "task 4"}'),
  ('a later success is kept', '{"healed_at": "11:30", "healed_under": "v1"}', '{"outcome": "healed", "failed_at": "09:30"}',
    '{"healed_at": "11:30"}'),
  ('one under the old code is kept against one under new code', '{"healed_at": "10:30", "healed_under": "v1"}',
    '{"outcome": "healed", "failed_at": "09:30", "code_version": "v2"}', '{"healed_at": "10:30", "healed_under": "v1"}'),
  ('unless a task has failed since', '{"healed_at": "09:45", "healed_under": "v1"}',
    '{"outcome": "healed", "failed_at": "09:30", "code_version": "v2"}', '{"healed_at": "11:00", "healed_under": "v2"}'),
  ('one under new code is replaced', '{"healed_at": "10:30", "healed_under": "v2"}',
    '{"outcome": "healed", "failed_at": "09:30", "code_version": "v3"}', '{"healed_at": "11:00", "healed_under": "v3"}')
) c (story, incident, observation, wanted);

select * from finish();
rollback;
