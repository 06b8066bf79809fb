-- A function that loses its profile still returns the right rows, and is quick on the small tables of a test. Only on a
-- busy queue does it read whole tables. So this file lists who has which profile; sql/install.sql explains them.
begin;
\ir ../../helpers/profiles.psql
select plan(2);

-- Public functions come first. An overloaded name stands once for each of its functions that has the profile.
create temp table listed as
select l.profile, n.name
from (
  values
    ('quick', '
      abandon_claim authenticate complete_resent hand_over hand_over_many is_edited known_tasks
      load_checkpoint may_resend redelivery result save_checkpoint save_result session_has_ended submit_row
      wake_workers _advanced_at _asked_until _budget _chosen_queues _dedupes_waiting _document _documents _duplicates
      _end_keys _forget_slots _forgiven _frames_by_key _free_keys _give_keys _handler_policy _has_checkpoint
      _has_doubted_checkpoint _has_pending _has_policies _insert_new _is_out_of_order _join_or_take
      _move_to_front _progress_mark _replace_cancelled_calls _retry_fingerprint _schedule _spared_redrives _stack
      _stand_in_for _status_for_worker _store_stack _task_policy _withdrawn_at _written_in_future _scheduled_by
      _ends_with_other_handler _redacted_pattern _has_functions _queue_patterns
    '),
    ('probe', '
      cause_advice cause_notes cause_standing code_versions correct_times envelope group_warnings
      hold_back import_tasks left_out origins recoveries revert_run review_letters run_status run_tasks search sent
      sent_to sighted take_in tasks withdraw withhold _act _activity _bring_forward _bury
      _bury_waiting _busy_runners _cancel_withdrawn_letters _causes_of _closed _conclude _correct_due_times
      _count_outcomes _count_retractions _doctor_schedules _doctor_stopping _eligibility _erase_entries
      _failing_runners _failures_again _first_tasks _fold _go_on_without _clogged _incident_is_paused
      _left_out_in_words _lock_tasks _long_attempts _may_have_input_literal _move_death_counts _next_round _note_late
      _note_retraction _observations _places_of_snoozes _pressure _put_off _recall _recall_sent _recall_stopped
      _receive _record_successes _recover_until _redriven_since _regroup_page _remove_tasks _retry_sample _retrying
      _return_to_places _send_again _send_outbox _sent_before _sort_out _spare _suspicions _take_out _take_sent _tell_halt
      _type_uses _warn_of_missing_lanes _warn_of_unknown_handlers _with_parked _within_bytes _workers_of _yet_to_send
      _expired_among _send_held_events _most_of_one_handler _doctor_attempts
    '),
    ('seek', '
      letters_to_review _blames_credentials _doctor_recoveries _evidence_by_lane _is_probably_over _judge_doubtful
      _may_have_happened _read_outcomes _recover _watch_incidents
    '),
    ('walk', '
      audit_log cause_name claim claim_ahead end_session full_id heartbeat in_common lane_health lane_stats
      lane_status lane_tasks next_due_at queue_health recent_queue_stats refresh_queue_stats
      snooze_stats unless_locked unread_behind why why_waiting _archive _archived_fingerprints _brief_history
      _cancel_many _cause_letters _check_only_letters _collect_loose_stacks _collect_stacks _count_at_broker
      _count_failures _delete_tasks
      _doctor_connections _doctor_failures _doctor_error_rules _doctor_events _doctor_lanes
      _doctor_lost_queues _doctor_snoozes _doctor_sources _doctor_unroutable _doctor_upkeep
      _doctor_waiting _doubt_of _end_place _failing_again _failing_in_round _failing_since _failure_pattern
      _finish_withdrawals _floor _fold_deaths _forget_claims _forget_runs _forget_spared _free_slots _future_times
      _give_turns _give_up _group_ends _hold_lanes _ids_ending _is_behind_locked _is_next _is_silent
      _is_stalled_by_snoozes _lane_block _lane_name _lane_names _last_seq _last_still_dead _last_success
      _latest_code_version _latest_failure _latest_failures _latest_tasks _letters_among _letters_left_dead
      _letters_of_key _letters_out _match_doubts _match_trips _may_loop _members _missing_worker _next_in_turn
      _next_look_in _outlook _past_retention _person_holds _probed_incidents _purge_tasks _raise_low_water _read_tickets
      _reclaim _redrive_letters _renew_upkeep_marks _restore _retrying_incidents _review_breakers _room_in_lane
      _scan_tasks _send_outboxes _send_probes _sent_excerpts _settle _snooze_mark _spilled_tat _states_of
      _succeeded_per_minute _successes_around _take_batches _take_leases _take_rounds _task_keys _tick_subjects
      _versions_of_cause _waiting_causes _without_idle_bounds _send_due_events _forget_streaks
      _nearest_successes
      lane_list _doctor_exhausted _count_tickets _most_retrying _failed_letters
    '),
    ('search', '
      dlq_timeline _causes_counted _death_counts _doctor_finished _doctor_submits _examples _full_fingerprint _look_up
      _oldest_and_newest _oldest_dead _walk_back
    '),
    ('scan', '
      archived_groups archived_letters dead_letter_trends dlq_export dlq_groups dlq_list dlq_totals
      _broker_warnings _cause_members _cause_names _causes _check_editable _check_fit _check_in_order _choose
      _count_groups _dead_letter_groups _doctor_tickets _edit_warnings _erase _letters_to_cancel
      _live _newest_dead _preview _preview_run _rivals _rows_written _sampled_groups _setting_names _task_warnings
      _begins_with_expired _check_checkpoints _expired_letters
    '),
    ('join', '
      hand_back snooze_many _admit _apply_reports _fail_trips _standing_out _store_letters
    ')
) l (profile, names)
cross join regexp_split_to_table(l.names, '[[:space:]]+') n (name)
where n.name <> '';

create temp view installed as
select p.name as profile, f.name from planned f join profile p on p.settings @> f.settings and p.settings <@ f.settings;

select is_empty(
  $$
    select format(
      'rdq.%s has lost the profile %s. Put its "set" lines back, as sql/install.sql lists them. If you have renamed or '
        || 'removed the function, or measured that it needs another profile or none, change the list in this test.',
      name, profile)
    from (table listed except all table installed) lost
  $$,
  'every listed function has its profile');
select is_empty(
  $$
    select format('rdq.%s has the profile %s. Add its name to that list in this test.', name, profile)
    from (table installed except all table listed) unlisted
  $$,
  'every function that has a profile is listed');

select * from finish();
rollback;
