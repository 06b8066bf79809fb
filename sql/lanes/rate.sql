-- Rate: how many tasks a lane may start per second.
--
-- It follows the generic cell rate algorithm (ITU-T I.371, annex A). Each start moves the theoretical arrival time
-- (tat) on by one period, and a task may start if that leaves it at most burst periods ahead. Earlier releases may have
-- left a tat of -infinity, which limits nothing; the next claim overwrites it.

-- Returns how long this many starts take at a rate.
create or replace function rdq._periods(count integer, per_second double precision) returns interval
language sql immutable parallel safe
-- A period is rounded up to whole microseconds, so that rounding never exceeds the rate.
return make_interval(secs => count * ceil(1e6 / per_second) / 1e6);

-- Returns the theoretical arrival time after so many tasks have started at a moment.
create or replace function rdq._tat_after(tat timestamptz, per_second double precision, burst integer, moment timestamptz, starts integer)
returns timestamptz
language plpgsql stable parallel safe
as $$
begin
  -- It is further ahead than a burst only if the rate was raised, or the clock was set back.
  return least(greatest(tat, moment), moment + rdq._periods(burst, per_second)) + rdq._periods(starts, per_second);
end
$$;

-- Returns how many tasks a rate lets start at a moment.
create or replace function rdq._tokens(tat timestamptz, per_second double precision, burst integer, moment timestamptz)
returns integer
language sql stable parallel safe
return greatest(0, burst - ceil(
  extract(epoch from greatest(tat, moment) - moment) / extract(epoch from rdq._periods(1, per_second))
));

-- Returns from when a rate lets the next task start; null without a rate.
create or replace function rdq._next_token_at(tat timestamptz, per_second double precision, burst integer) returns timestamptz
language sql stable parallel safe
return tat - rdq._periods(burst - 1, per_second);
