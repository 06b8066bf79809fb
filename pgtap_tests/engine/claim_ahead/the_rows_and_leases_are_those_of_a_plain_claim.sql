begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(7);

select rdq.submit('q', 'retried', 'x'), pg_temp.live_through('q', '{TRANSIENT,vanish,AMBIGUOUS}');
select rdq.submit('q', 'plain', 'x'::bytea), rdq.submit('q', 'empty', ''::bytea), rdq.submit('r', 'json', '{"a": 1}'::json);
select rdq.submit('r', 'full', 'x', headers => '{"a": "b"}', handler_version => '2', content_type => 'text/csv', max_attempts => 5);
select rdq.submit('r', 'handed-over', 'x', error => '{"class": "TRANSIENT"}');
select rdq.alter_queue('r', '{"lease": "7 minutes"}'), pg_temp.pass('2 days');

-- Makes a claim and undoes it. Returns its rows, leases and the remaining tickets, without what differs from call to call,
-- and without the place that a claim ahead keeps in seq.
create function pg_temp.effect(call text) returns jsonb
language plpgsql
as $$
declare
  effect jsonb;
begin
  execute 'create temporary table answer as select * from ' || call;
  select jsonb_build_object(
    'rows', jsonb_agg(
      to_jsonb(a) - '{claim_token,claimed_at,lease_expires_at}'::text[] || jsonb_build_object('lasts', a.lease_expires_at - a.claimed_at)
      order by a.task_id
    ),
    'leases', jsonb_agg(to_jsonb(l) - '{claim_token,claimed_at,expires_at,seq}'::text[] order by a.task_id),
    'tokens', count(distinct a.claim_token),
    'tickets', (select count(*) from rdq.due)
  )
  into effect
  from answer a
  join rdq.lease l on (l.task_id, l.claim_token, l.claimed_at, l.expires_at) = (a.task_id, a.claim_token, a.claimed_at, a.lease_expires_at);
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return effect;
end
$$;

select is(pg_temp.effect($$ rdq.claim_ahead('{q,r}', 'w', 100) $$) -> 'tokens', '6', 'all tasks may wait, and each has its own token');
select is(pg_temp.effect('rdq.claim_ahead' || arguments), pg_temp.effect('rdq.claim' || arguments), arguments)
from (
  values ($$('{q,r}', 'w', 100)$$), ($$(null, 'w', 100, lease => '1 hour', code_version => 'v2')$$), ($$('{r}', 'w', 2)$$)
) v (arguments);
select is(
  pg_get_function_result('rdq.claim_ahead'::regproc), pg_get_function_result('rdq.claim'::regproc), 'the columns are the same'
);

select array_agg(task_id) as ids, array_agg(claim_token) as tokens from rdq.claim_ahead('{q,r}', 'w', 100) \gset
select is(count(*), 6::bigint, 'the leases are renewed like any') from rdq.heartbeat(:'ids', :'tokens');
select rdq.report(:'ids', :'tokens', array_fill(null::jsonb, '{6}'));
select is(count(*), 6::bigint, 'and reported') from rdq.tasks where status = 'SUCCEEDED';

select * from finish();
rollback;
