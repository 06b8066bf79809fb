begin;
\ir ../../helpers/common.psql

select rdq.create_queue('q'), pg_temp.write_dead('q', 9);

-- In each call, % stands for one member of an object.
create temporary table wrong as
select c.call, w.key, w.value
from (
  values
    ($$ rdq.dlq_purge('{"queue": "q"}', '{%s}') $$,
      '{"dry_run": ["perhaps", []], "expected": ["all"], "seen_at": ["01/02/2027"], "seen_count": [1.5], "reason": [{}]}'::jsonb),
    ($$ rdq.dlq_archive('{"queue": "q"}', '{%s}') $$, '{"max_tasks": ["all", 1e10]}'),
    ($$ rdq.dlq_redrive('{"queue": "q"}', '{%s}') $$,
      '{"spread": ["1,5 hours", "6M", "1h30", true], "canary": ["abc", true], "per_second": ["1,5", 1e400], "halt_at": ["50%"],
        "halt_min": [[]], "fail_fast": ["soon"], "out_of_order": [2], "to_handler": [false], "to_handler_version": [false],
        "request_id": [false, {}]}'),
    ($$ rdq.retry_now_batch('{"queue": "q"}', '{%s}') $$, '{"per_second": [true], "reason": [[]]}')
) c (call, members)
cross join lateral (select m.key, jsonb_array_elements(m.value) from jsonb_each(c.members) m) w (key, value);

select plan(count(*)::integer + 2) from wrong;

select alike(concat_ws(' ', e.code, e.message), format('RD002 %%%s%%', w.key), format('%s: %s in%s', w.key, w.value, w.call))
from wrong w
cross join lateral pg_temp.error_of('select from ' || format(w.call, format('"%s": %s', w.key, w.value))) e;

select is(state, 'DRY_RUN', 'a boolean in quotes is read') from rdq.dlq_purge('{"queue": "q"}', '{"dry_run": "true", "expected": "9"}');
select is(sent, 2::bigint, 'and so is a number') from rdq.dlq_redrive('{"queue": "q"}', '{"canary": "2"}');

select * from finish();
rollback;
