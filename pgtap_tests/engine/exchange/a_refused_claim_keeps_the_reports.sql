begin;
select plan(13);
\ir ../../helpers/common.psql

select rdq.create_queue('q');
create temp table turn (place serial, claim text, refusal text);
insert into turn (claim, refusal) values
  ($$ '{nowhere}', 'tester' $$, 'RD001: queue "nowhere" does not exist'),
  ($$ '{}', 'tester' $$, 'RD002: queues is empty'),
  ($$ '{q}', null $$, 'RD002: runner is null'),
  ($$ '{q}', 'tester', -1 $$, 'RD002: max_tasks%'),
  ($$ '{q}', 'tester', 1, '1 year' $$, 'RD002: lease is %'),
  ($$ '{q}', 'tester', not_after => now() - interval '1 second' $$, 'RD009: the claim arrived%');

create function pg_temp.turn(claim text) returns setof record
language plpgsql
as $$
declare
  held record;
begin
  perform rdq.submit('q', 'h', 'x');
  select * into held from pg_temp.claim_one('q');
  return query execute format(
    'select e.task_id, e.claim_token, e.claim_refused, pg_temp.status_of($1)'
    ' from rdq.exchange(array[$1], array[$2], null, %s) e', claim)
  using held.task_id, held.claim_token;
end
$$;

select ok(
  (select e.task_id is null and e.claim_token is null and e.refused like t.refusal and e.status = 'SUCCEEDED'
   from pg_temp.turn(t.claim) e (task_id uuid, claim_token uuid, refused text, status text)),
  'the answer says so:' || t.claim
)
from turn t
order by t.place;

select is(
  (pg_temp.error_of(format('select from rdq.exchange(''{}'', ''{}'', null, %s)', t.claim))).code, left(t.refusal, 5),
  'without reports it is an error:' || t.claim
)
from turn t
order by t.place;

select is(
  (pg_temp.error_of($$ select from rdq.exchange('{}', '{}', null, '{q}', 'tester', 0) $$)).code, 'RD002',
  'so is a turn in which there is nothing to do'
);

select * from finish();
rollback;
