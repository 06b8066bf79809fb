begin;
\ir ../../helpers/common.psql
select plan(27);

-- Each case changes this evidence: one dead letter, which failed under v1 at 10:00. It is now 12:00. Times are those of one day.
create function pg_temp.finding(changes jsonb) returns text
language sql
return rdq._decide_finding(jsonb_populate_record(null::rdq._evidence, regexp_replace((
  '{"dead_letters": 1, "retrying": 0, "failed_at": "10:00", "failed_versions": ["v1"], "old_runners": 0, "was_down": false}' || changes
)::text, '"([0-9]{2}:[0-9:]+)"', E'"2030-01-01 \\1"', 'g')::jsonb), '2030-01-01 12:00');

select is(pg_temp.finding(c.changes::jsonb), c.finding, c.story)
from (values
  ('silent', 'nothing has run for two hours', '{}'),
  ('silent', 'nor for exactly one', '{"failed_at": "11:00"}'),
  ('still_failing', 'a failure within the hour', '{"failed_at": "11:01"}'),
  ('still_failing', 'a task waits for its retry', '{"retrying": 1}'),
  ('gone', 'the letter was purged', '{"dead_letters": 0}'),
  ('task_failed', 'a task ran again and failed', '{"failed_again_at": "10:30"}'),

  ('task_succeeded', 'a task ran again and succeeded', '{"healed_at": "10:30"}'),
  ('silent', 'but before the last failure', '{"healed_at": "09:30"}'),
  ('others_succeed', 'other tasks succeed, as they did before', '{"worked_at": "10:30"}'),
  ('lane_works', 'other tasks succeed where all had failed', '{"worked_at": "10:30", "was_down": true}'),
  ('task_failed', 'and then one of its own fails', '{"worked_at": "10:30", "was_down": true, "failed_again_at": "10:40"}'),

  ('version_untried', 'a deploy', '{"new_version": "v2", "new_at": "11:00", "new_attempts": 0}'),
  ('version_untried', 'a deploy after a failed retry', '{"new_version": "v2", "new_at": "11:00", "new_attempts": 0, "failed_again_at": "10:30"}'),
  ('gone', 'a deploy, and no task to try', '{"new_version": "v2", "new_at": "11:00", "new_attempts": 0, "dead_letters": 0}'),
  ('version_fails', 'the new version only fails', '{"new_version": "v2", "new_at": "11:00", "new_attempts": 3, "new_successes": 0}'),
  ('version_unproven', 'it succeeds in other lanes', '{"new_version": "v2", "new_at": "11:00", "new_attempts": 3, "new_successes": 3}'),
  ('version_works', 'it succeeds in this one',
    '{"new_version": "v2", "new_at": "11:00", "new_attempts": 3, "new_successes": 3, "worked_at": "11:00", "worked_under": "v2"}'),

  ('old_code_runs', 'half of a deploy', '{"old_runners": 1, "new_version": "v2", "new_at": "11:00"}'),
  ('old_code_runs', 'a success under the new half', '{"old_runners": 1, "healed_at": "11:00", "healed_under": "v2"}'),
  ('task_succeeded', 'a success under the old half', '{"old_runners": 1, "healed_at": "11:00", "healed_under": "v1"}'),
  ('lane_works', 'the lane works under the old half', '{"old_runners": 1, "was_down": true, "worked_at": "11:00", "worked_under": "v1"}'),

  ('fix_failed', 'a redriven task fails under v2', '{"fix_version": "v2", "fix_failed_at": "11:00"}'),
  ('fix_failed', 'another succeeds in the same minute',
    '{"fix_version": "v2", "fix_failed_at": "11:00", "healed_at": "11:01:00", "healed_under": "v2"}'),
  ('task_succeeded', 'or later', '{"fix_version": "v2", "fix_failed_at": "11:00", "healed_at": "11:01:01", "healed_under": "v2"}'),
  ('task_succeeded', 'or under v3', '{"fix_version": "v2", "fix_failed_at": "11:00", "healed_at": "11:00:01", "healed_under": "v3"}'),
  ('task_succeeded', 'or after a probe',
    '{"fix_version": "v2", "fix_failed_at": "11:00", "fix_was_probed": true, "healed_at": "11:00:01", "healed_under": "v2"}'),
  ('version_untried', 'v3 is deployed', '{"fix_version": "v2", "fix_failed_at": "11:00", "new_version": "v3", "new_at": "11:30", "new_attempts": 0}')
) c (finding, story, changes);

select * from finish();
rollback;
