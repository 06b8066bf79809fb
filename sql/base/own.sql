-- Own: which objects of the schema are rdq's.
--
-- An application may have objects in the schema too. A role named rdq even creates them here by default, because the
-- search path begins with "$user". So code that drops objects or changes their privileges takes only those that these
-- functions list. upgrade/prune.sql writes rdq._loaded_names().

-- Returns rdq's tables and views.
create or replace function rdq._own_relations() returns setof oid
language sql stable
as $$
  select c.oid
  from pg_catalog.pg_class c
  where c.relnamespace = 'rdq'::regnamespace
    and (
      c.relkind in ('r', 'p') and c.relname in (select e.table_name from rdq._expected_indexes() e)
      or c.relkind = 'v' and 'view ' || c.relname in (select unnest(rdq._loaded_names()))
    )
$$;

-- Returns rdq's functions and procedures, with the private ones that earlier versions have left.
create or replace function rdq._own_routines() returns setof oid
language sql stable
as $$
  select p.oid
  from pg_catalog.pg_proc p
  where p.pronamespace = 'rdq'::regnamespace
    -- "is true" makes PostgreSQL look the names up in a hash table. As a join, stale statistics could give a nested
    -- loop.
    and (rdq._routine_name(p.proname, p.pronargs, p.proargnames) in (select unnest(rdq._loaded_names()))) is true
$$;

-- Returns the name under which the inventory lists a routine. A public name includes the parameters, as in
-- "skip/2(task_id,reason)", because an application may have a function of the same name. A private name does not, so
-- that it also matches the other signatures that earlier versions may have left.
create or replace function rdq._routine_name(routine name, arity smallint, parameters text[]) returns text
language sql stable
as $$
  select case when starts_with(routine, '_') then routine::text
    else concat(routine, '/', arity, '(', array_to_string(parameters[1:arity], ','), ')')
  end
$$;

-- Revokes what PUBLIC may do with rdq's routines, tables and views.
create or replace function rdq._close_to_public() returns void
language plpgsql
as $$
begin
  execute format('revoke all on routine %s from public',
    (select string_agg(o.oid::regprocedure::text, ', ') from rdq._own_routines() o (oid)));
  execute format('revoke all on table %s from public',
    (select string_agg(o.oid::regclass::text, ', ') from rdq._own_relations() o (oid)));
end
$$;

-- Returns those tables of early steps that an upgrade has yet to drop (upgrade/former_tables.sql).
create or replace function rdq._former_tables() returns regclass[]
language sql stable
as $$
  select array(
    select c.oid::regclass
    from pg_catalog.pg_class c
    where c.relnamespace = 'rdq'::regnamespace and c.relname = any ('{
        redrive_run, redrive_passed, redrive_round, redrive_repeat, fail_fast, purge_run, selection, selected,
        incident, told_cause, recovery, recoverable, recovery_inbox
      }')
      -- Once they are gone, an application may take a name such as "incident", but hardly one of these.
      and coalesce(to_regclass('rdq.redrive_run'), to_regclass('rdq.redrive_round'), to_regclass('rdq.told_cause'))
        is not null
  )
$$;

-- Returns what revisions up to 34 may have left, since those kept no inventory: views and types, public routines with
-- the number of their parameters, and private routines.
create or replace function rdq._former_names() returns text[]
language sql immutable
as $$
  select '{
    type _answer, view purges, view redrives,

    alter_redrive/3, archive_many/3, callbacks/1, cancel_many/3, cancel_purge/2, cancel_redrive/2, cancel_where/8,
    dead_letter_groups/11, dead_letter_groups/9, dead_letter_timeline/10, dead_letter_timeline/11,
    dead_letter_totals/11, dead_letter_trends/12, dead_letters/10, dead_letters/11, dlq_archive/2, dlq_purge/2,
    dlq_purge_batch/2, dlq_redrive/2, dlq_restore/2, fix_evidence/2, hand_back/4, known_redrive/2, pause_lane/4,
    pause_lane_as_seen/5, pause_redrive/2, purge_many/3, purge_where/11, purge_where/14, redrive/14, redrive_lane/4,
    redrive_many/8, redrive_outlook/1, redrive_progress/1, redrive_slow_start/1, redrive_status/1, redrive_where/15,
    redrive_where/22, release/4, restore_many/3, resume_lane/3, resume_lane_as_seen/4, resume_queue/2,
    resume_queue_as_seen/3, resume_redrive/2, resume_redrive_as_seen/3, retry_now_batch/2, revert_redrive/2,
    session_has_ended/2, start_purge/13,

    _abandon_places, _admit_new, _adopt_incidents, _adopt_runs, _adopt_tasks, _advance_purge, _advance_purges,
    _advance_redrive, _advance_redrives, _advice_if_hung, _after_extra_attempt, _after_failure, _after_own_attempt,
    _ahead_of_clock, _announce_breaker, _announce_cause, _announce_redrive, _answer_known, _answer_wait, _apply_verb,
    _as_json, _as_seen, _ask_fail_fast, _asked_to_wait, _at_once, _attempt, _attempt_count, _attempts_in,
    _audit_recovery, _audit_withdrawal, _audited_payload, _backed_off, _batch_at_once, _begin_redrive, _begin_slowly,
    _beside_their_key, _blocked_by_key, _borrow_key, _breaker_sample, _bury_doomed, _canaries, _cancel_in_flight,
    _cancel_pending, _cancelled_attempt, _candidates, _carried_in, _cause_event, _cause_of_halt, _cause_rests_until,
    _causes_by_lane, _causes_of_waiting, _causes_read, _causes_walked, _changed_error_of_cause, _check_action_filter,
    _check_edit, _check_edits, _check_erasure, _check_expected, _check_fields, _check_imported, _check_keep_dead,
    _check_lengths, _check_live_filter, _check_no_rival, _check_no_run_by_cause, _check_not_taken, _check_order,
    _check_pace, _check_pairs, _check_payloads, _check_sizes, _check_term, _check_together, _check_token,
    _checkpoint_warnings, _claimed_from, _closed_queues, _conclude_probes, _conclude_runs, _continue_runs, _copy_stacks,
    _count_queues, _count_redriven, _count_refusals, _count_selected, _count_sent, _counted, _cut_schedule,
    _dead_letter_page, _dead_letter_timeline, _dead_letter_trends, _dead_letters_since, _dead_of_cause,
    _dead_of_redrive, _death, _deaths_within, _delete_leases, _deliver, _digest, _doctor_collation, _doctor_ended,
    _doctor_failing_runners, _doctor_hung, _doctor_outages, _doctor_retrying, _doctor_runners, _doomed_life,
    _doubt_about, _drop_after_guard, _drop_stacks, _drop_tasks, _earliest_death, _edit_sent, _end_doubt, _end_incidents,
    _ends, _enveloped_task, _error_rules, _event_settings, _expect_dead, _expected_life, _expire_tasks, _expired_leases,
    _exported, _facts, _fail, _fail_fast, _fail_first, _failed_attempt, _failed_before_its_policy, _failing_share,
    _failure_matches, _fair_share, _filter, _find_failing, _finding, _findings, _flow_settings, _follow, _follow_causes,
    _follow_failing, _follow_key, _follow_the_clock, _forbids_repeat, _forget_causes, _forget_lost_roles,
    _forget_lost_tokens, _forget_places, _forget_selections, _free_places, _frequent_lanes, _fresh_letters,
    _go_on_recovering, _halted,
    _has_calmed, _has_edited_dead, _has_healthy_peer, _has_host_triggers, _has_nothing_to_recover, _has_overdue,
    _has_passed_trial, _has_progress, _has_span, _has_time_literal, _head, _health, _hearten, _held_by, _hold_key,
    _hold_on, _hold_until_commit, _in_lane, _in_streaks, _is_behind, _is_blank, _is_busy_code, _is_callback_running,
    _is_calm, _is_history_too_large, _is_json_document, _is_key_held, _is_left_alone, _is_left_to_holder,
    _is_lock_conflict, _is_on_trial, _is_only_ordered, _is_paused, _is_plain_failure, _is_recovering, _is_selected,
    _is_stopped, _is_stuck, _is_ticket_locked, _is_unfit, _join, _join_live, _join_one, _join_waiting, _judge_failing,
    _judge_redrive, _judge_told, _judged, _keep_apart, _keep_gate_until, _keep_places, _keep_turns, _key_filter,
    _known_no_more, _lane_rules, _lanes_to_sweep, _lanes_with_dead, _lanes_with_letters, _last_sent_by,
    _late_success_warnings, _lately_run, _latest_letters, _lease_out, _left_of, _lenders, _lent_key, _let_rest,
    _letter_warnings, _letters, _letters_in, _lift_causes, _lift_lanes, _line_ahead, _live_matching, _lock_for_upgrade,
    _lock_note, _lock_recovery, _lock_redrive, _lock_tasks_of_key, _longest_grace, _many, _many_at_once, _marked,
    _matched_by_queue, _max_out, _may_borrow_key, _may_follow_key, _may_halt, _may_read_saved_values, _may_see_run,
    _missing_privileges, _move_redrive, _move_where, _needs_a_person, _needs_canary, _needs_rows, _never_worked,
    _new_gate, _new_incident, _new_redrive, _new_task, _newest, _newest_code_version, _newest_matching, _newest_of_few,
    _newest_of_fingerprint, _newest_of_queue, _newest_read, _news, _next_attempt, _next_attempts, _next_dead,
    _next_turn_at, _not_before, _note_first_checkpoint, _note_news, _note_redriven, _note_repeats, _note_spared,
    _numbered_key, _observe, _observed, _oldest_selected, _opened_if_proven, _origin_has, _overlapping, _overlaps,
    _parked, _parse_tasks, _pass_dead, _passes, _patch_warnings, _pause_for_drain, _pinned_type, _prepare_lanes, _probe,
    _probe_causes, _purge, _purge_audited, _put_back, _quoted_in, _ran_again, _read_action, _read_inbox,
    _read_selection, _read_tasks, _recall_unwanted, _recover_queue, _recovering_incidents, _recovers,
    _recovery_is_paused, _redrive, _redrive_counts, _redrive_groups, _redrive_one, _redrive_run, _redrive_warnings,
    _redrive_where, _refuse, _refuse_recover, _regroup, _released_options, _renew_places, _repeat, _report,
    _report_each, _reported_class, _reports_refusal, _requested_before, _requested_redrive, _reschedule, _restore_one,
    _resumed, _retain, _retire_empty, _retire_gate, _retry_now, _retry_options, _retry_selection, _retrying_again,
    _return_key, _returns, _revert, _reverted_since, _review_causes, _review_deaths, _revoke_from_public, _round,
    _run_in_the_way, _run_pressure, _scheduled_ahead, _search_task, _searched_keys, _seems_unserved, _select_ids,
    _selected_by_queue, _selection, _send, _send_about_cause, _send_canary, _send_heads, _send_next, _send_spread,
    _serve_each, _serve_lane, _serve_turns, _serves_redrive, _set_event_targets, _set_lock_timeout, _set_stop, _setback,
    _setting_rules, _settings_carrying, _settled, _share_key, _sieves, _skips_of_redrive, _slow_start_allows,
    _source_warnings, _start_heads, _start_recovery_run, _starts_slowly, _store_redrive, _store_selection,
    _store_stacks, _succeed, _summary, _suspect, _sweep_loose_stacks, _sweep_stacks, _take, _take_after, _take_heads,
    _take_mutex, _take_of_lane, _take_probes, _take_turn, _take_turns, _tallies, _tally, _task_ahead, _tasks_carrying,
    _tasks_of_key, _tell_cause, _tell_end, _tell_ongoing, _tell_recovery, _term_edge, _term_pattern, _tick, _ticket,
    _totals, _traces, _try_key, _try_turn, _turn, _typed_members, _unpark, _vanished_attempt, _wait_after, _waiting_in,
    _waiting_lanes, _waits, _wake_others, _warn_of_checkpoints, _weigh_evidence, _whole_failure, _wind_up, _with_fact,
    _with_released_guard, _with_task_ids, _withdrawals, _word_edge
  }'::text[]
$$;
