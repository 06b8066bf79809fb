-- Rows: the private types in which functions pass work to each other.
--
-- In a hot statement, only a row that is built by position, as in row(a, b), is cheap enough. If such a row had the
-- type of a table, that table could never gain a column. So these types stand in. A released type cannot change either,
-- because calls that are under way during an upgrade use it; add another instead.

do $$
begin
  if to_regtype('rdq._visit') is null then
    -- A task as it was submitted, before it is stored. The columns are those of rdq.task.
    create type rdq._submission as (
      id uuid, queue text collate "C", handler text collate "C", handler_version text collate "C", payload bytea,
      content_type text collate "C", headers jsonb, max_attempts integer, give_up_at timestamptz, dedupe_key text collate "C",
      created_at timestamptz, run_at timestamptz, lane text collate "C", seq bigint
    );

    -- A ticket on its way into rdq.due.
    create type rdq._ticket as (
      task_id uuid, queue text collate "C", due_at timestamptz, life integer, give_up_at timestamptz, lane_id uuid, seq bigint
    );

    -- An attempt that did not succeed, before it is recorded. Many attempts share one failure, so the failures are
    -- passed in a separate array, and failure_no is the index into it. not_before is the earliest time of the next
    -- attempt, if there is one. claim_token is set if the attempt was ended without its worker, so that a late report
    -- can find it.
    create type rdq._ending as (
      task_id uuid, attempt_no integer, queue text collate "C", life integer, runner text collate "C",
      code_version text collate "C", started_at timestamptz, give_up_at timestamptz, outcome text collate "C",
      finished_at timestamptz, failure_no integer, not_before timestamptz, claim_token uuid
    );

    -- A failure as rdq.attempt stores it. failed_at is set if a producer has submitted it.
    create type rdq._failure as (
      error_class text collate "C", error_type text collate "C", message text, stack text, detail jsonb, failed_at timestamptz
    );

    -- A visit: all turns of one lane, merged, after a claim has deleted them (lanes/turn.sql). The columns are
    -- rdq.turn's.
    create type rdq._visit as (
      lane_id uuid, at timestamptz, credit integer, hold_until timestamptz
    );

    -- A visit, with the lane's settings and gate. share is its quantum times its weight. gate_state is "locked", "new"
    -- if this claim has created the gate, or "needless" if nothing restricts the lane.
    create type rdq._locked_lane as (
      lane_id uuid, at timestamptz, credit integer, hold_until timestamptz, share integer, max_running integer,
      per_second double precision, burst integer, paused_until timestamptz, gate rdq.gate, gate_state text
    );

    -- A lane after a claim has started tasks in it (lanes/serve.sql). place is its position among the lanes of that
    -- claim, and at is the time of its turn. blocked_by and until are as in _room().
    create type rdq._served_lane as (
      lane_id uuid, place integer, at timestamptz, started integer, credit_left integer, blocked_by text, until timestamptz,
      next_token_at timestamptz, is_gate_unused boolean
    );
  end if;

  if to_regtype('rdq._tally_columns') is null then
    -- The rows of _spending() for a batch, as one array for each column. PostgreSQL finds an element of an array of
    -- numbers at once, but one of an array of rows only by reading all elements before it.
    create type rdq._tally_columns as (next_no integer[], runs bigint[], releases bigint[], vanished bigint[]);
  end if;

  if to_regtype('rdq._report_result') is null then
    -- What has become of a task whose attempt was reported, as rdq.report returns it.
    create type rdq._report_result as (
      task_id uuid, status text, next_attempt_at timestamptz, dead_reason text, stale boolean, error_class text
    );
  end if;

  if to_regtype('rdq._evidence') is null then
    -- What is known of a cause in one lane, from which incidents/standing.sql decides whether it is over. Each time is
    -- the start of an attempt, and each column that ends in _under is a code version.
    create type rdq._evidence as (
      queue text collate "C", fingerprints text[] collate "C", handler text collate "C", error_type text collate "C",
      -- How many dead and retrying tasks have the cause, and the task that failed of it last.
      dead_letters bigint, retrying bigint, task_id uuid, failed_at timestamptz,
      -- Among the tasks that had the cause and ran again: the last success, and the last failure of any cause.
      healed_at timestamptz, healed_under text collate "C", failed_again_at timestamptz,
      -- A fix that has failed: the last such task that was sent again and failed under a new code version, and how many
      -- tasks have run and failed under that version.
      fix_failed_at timestamptz, fix_version text collate "C", fix_was_probed boolean, fix_tried bigint, fix_failed bigint,
      -- The handler's last success in the lane, and whether it had been failing every task there before.
      worked_at timestamptz, worked_under text collate "C", was_down boolean,
      -- The code versions under which the cause has occurred, and how many runners still have one of them.
      failed_versions text[] collate "C", old_runners bigint,
      -- The latest code version without the cause, with its attempts and successes in the whole queue.
      new_version text collate "C", new_at timestamptz, new_attempts bigint, new_successes bigint
    );
  end if;

  if to_regtype('rdq._fact') is null then
    -- An observation: what an attempt says about an incident. incidents/observe.sql lists the values of outcome.
    create type rdq._fact as (
      incident_id uuid, destination uuid, fingerprint text collate "C", handler text collate "C", lane text collate "C", task_id uuid,
      is_event boolean, kind text collate "C", outcome text collate "C",
      -- The attempt.
      at timestamptz, reported_at timestamptz, code_version text collate "C", life integer, is_extra boolean, died_at timestamptz,
      -- The task's failures of this cause. own_no is the number of the last such attempt that was not an extra attempt.
      failed_at timestamptz, versions text[] collate "C", error_class text collate "C", error_type text collate "C",
      message text collate "C", blames_destination boolean, own_no integer,
      -- Whether the task had the cause before this attempt, and whether before a redrive. If this attempt tries a new
      -- code version, version_before is the one under which it had failed.
      is_repeat boolean, was_redriven boolean, version_before text collate "C"
    );
  end if;

  if to_regtype('rdq._tick_state') is null then
    -- What a tick has done so far, and what it still has to try again (upkeep/tick.sql).
    create type rdq._tick_state as (
      -- How many tasks each part has changed, as in {"leases": 3}, and how many tasks all parts have deleted.
      handled jsonb, purged bigint,
      -- How soon redrives, and all other parts, may have more to do; null if they do not ask for an early tick.
      redrive_in interval, other_in interval,
      -- The faults that are not mended yet, and the work to retry in this tick. A retry uses only part and subject.
      faults rdq.upkeep_fault[], retries rdq.upkeep_fault[],
      -- The time that was spent on work that failed or was slow, and whether the statement's timeout has fired.
      wasted interval, has_timed_out boolean
    );
  end if;
end
$$;
