begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(6);

select rdq.create_queue('q');
select pg_temp.create_role('viewer', '{other}');
create function pg_temp.succeed(handler text, lane text, version text) returns void
language plpgsql
as $$
begin
  perform rdq.submit('q', handler, 'x', lane => lane);
  perform rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', code_version => version) c;
end
$$;
create function pg_temp.evidence() returns text
language sql
begin atomic
  select string_agg(concat_ws(' ', e.lane, e.dead_letters, (e.succeeded_at is not null)::text), ', ')
  from rdq.fix_evidence('{"error_type": "E"}', 'v2') e;
end;

select rdq.submit('q', 'notify', 'x', lane => l.name, error => '{"type": "E", "class": "PERMANENT"}')
from unnest('{acme,zeta,zeta,null}'::text[]) l (name);
select is(pg_temp.evidence(), 'zeta 2 false, acme 1 false', 'each lane that failed has a row, the largest first');
select pg_temp.succeed('notify', 'healthy', 'v2'), pg_temp.succeed('notify', 'acme', 'v1'), pg_temp.succeed('ping', 'acme', 'v2');
select is(pg_temp.evidence(), 'zeta 2 false, acme 1 false', 'another lane, version or handler proves nothing');
select pg_temp.succeed('notify', 'acme', 'v2');
select is(pg_temp.evidence(), 'zeta 2 false, acme 1 true', 'its own success does');
select is(pg_temp.as_role('rdq_test_viewer', $$ select count(*) from rdq.fix_evidence('{}', 'v2') $$), '0', 'others see no lane');
select is(
  pg_temp.as_role('rdq_test_viewer', $$ select count(*) from rdq.fix_evidence('{"queue": "q"}', 'v2') $$), 'RD007', 'nor by name');
select throws_ok($$ select rdq.fix_evidence('{"partner": "acme"}', 'v2') $$, 'RD002', null, 'an unknown key is refused');

select * from finish();
rollback;
