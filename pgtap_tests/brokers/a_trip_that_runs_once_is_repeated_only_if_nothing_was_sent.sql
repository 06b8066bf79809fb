begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(6);
select rdq.alter_queue('billing', '{"ambiguous_attempts": 1}');

-- Runs a statement on a letter that was redriven and claimed, and returns what has become of it. Undoes all that.
create function pg_temp.fate(statement text) returns text
language plpgsql
as $$
declare
  fate text;
begin
  perform pg_temp.out('a', confirm => false);
  execute statement using array[pg_temp.id('a')], array(select l.claim_token from rdq.lease l);
  fate := pg_temp.status_of(pg_temp.id('a'));
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return fate;
end
$$;

select is(pg_temp.fate($$select rdq.release($1, $2, 'the broker is down', '0')$$), 'PENDING', 'a release is free');

select is(pg_temp.fate(format('select rdq.report($1, $2, array[%L::jsonb])', c.error)), c.fate, c.what)
from (values
  ('{"type": "Rejected", "class": "TRANSIENT"}', 'PENDING', 'a message that the broker has not taken is sent again'),
  ('{"type": "Unconfirmed", "class": "AMBIGUOUS"}', 'DEAD', 'one that it may have is not')
) c (error, fate, what);

select is(
  pg_temp.fate(format($$select pg_temp.take('b', pg_temp.marker('a', 2) || %L)$$, c.letter)), c.fate, c.what
)
from (values
  ('{}', 'DEAD', 'a comeback is in doubt'),
  ('{"error": {"type": "Timeout"}}', 'PENDING', 'unless a rule calls its error TRANSIENT')
) c (letter, fate, what);

select rdq.alter_queue('billing', '{"recover": true}');
select pg_temp.take('doubtful', '{"keeps_marker": true}');
select is(rdq._ban(pg_temp.id('doubtful'), 0), 'AMBIGUOUS', 'recovery leaves a letter whose consumer may have acted');

select * from finish();
rollback;
