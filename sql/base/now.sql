-- Now: a procedure such as rdq.work is one statement of many transactions, so statement_timestamp() may be an hour old there.
-- Whatever a claim, a report, a submit or a tick decides by the time uses rdq._now() or clock_timestamp().

-- Returns a recent time that does not change during a query, so that an index can search for it.
create or replace function rdq._now() returns timestamptz
language sql stable
return greatest(statement_timestamp(), transaction_timestamp());
