begin;
\ir ../../helpers/lanes.psql
select plan(6);

create function pg_temp.nested(depth integer) returns jsonb
language sql
return (repeat('[', depth) || '1' || repeat(']', depth))::jsonb;

create function pg_temp.detail(name text) returns jsonb
language sql
return (select h.detail from rdq.history(pg_temp.id(name)) h);

select pg_temp.put('a', 3), pg_temp.start();
select pg_temp.report('a1', jsonb_build_object('detail', pg_temp.nested(64)));
select pg_temp.report('a2', jsonb_build_object('detail', pg_temp.nested(65)));
select rdq.fail(l.task_id, l.claim_token, 'Deep', detail => pg_temp.nested(1500)) from rdq.lease l;
select rdq.submit('q', 'h', 'a4', error => jsonb_build_object('type', 'Deep', 'detail', pg_temp.nested(1500)));

select is(pg_temp.detail('a1'), pg_temp.nested(64), '64 levels are kept');
select is(pg_temp.detail('a2'), jsonb_build_object('cut by rdq', pg_temp.nested(65)::text), 'one more becomes text');
select is(count(*), 3::bigint, 'in a report, a failure or a submit') from rdq.attempt a where a.detail ? 'cut by rdq';
select is(count(*), 4::bigint, 'each failure is recorded') from rdq.attempt a where a.outcome = 'FAILED';

update rdq.attempt set detail = pg_temp.nested(1500);
select ok(pg_temp.detail('a1') ? 'cut by rdq', 'a deep detail that was stored earlier is shown as text');
select ok(rdq.envelope(pg_temp.id('a1')) #> '{attempts,0,detail}' ? 'cut by rdq', 'in the envelope too');

select * from finish();
rollback;
