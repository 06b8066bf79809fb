-- Rows: the private types in which functions pass work to each other.
--
-- Only a row that is built by position is cheap enough for a hot statement. If it had the type of a table, that table could
-- never gain a column. A released type cannot change either, because calls that are under way use it; add another instead.

do $$
begin
  if to_regtype('rdq._visit') is not null then
    return;
  end if;

  -- The answer to a report, as rdq.report returns it.
  create type rdq._answer as (task_id uuid, status text, next_attempt_at timestamptz, dead_reason text, stale boolean, error_class text);

  -- All turns of one lane as one, while a claim has them. The columns are those of rdq.turn.
  create type rdq._visit as (lane_id uuid, at timestamptz, credit integer, hold_until timestamptz);

  -- A visit, with what limits the lane. share is its quantum times its weight. gate_state is "locked", "new" if this
  -- claim has created the gate, or "needless" if nothing restricts the lane.
  create type rdq._locked_lane as (
    lane_id uuid, at timestamptz, credit integer, hold_until timestamptz, share integer, max_running integer,
    per_second double precision, burst integer, paused_until timestamptz, gate rdq.gate, gate_state text
  );

  -- A lane after a claim has started tasks in it. at is the time of its turn, and blocked_by and until are as in _room().
  create type rdq._served_lane as (
    lane_id uuid, place integer, at timestamptz, started integer, credit_left integer, blocked_by text, until timestamptz,
    next_token_at timestamptz, is_gate_unused boolean
  );
end
$$;
