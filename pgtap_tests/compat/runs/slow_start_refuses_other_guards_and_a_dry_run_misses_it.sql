begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/canary.psql
select plan(8);

create function pg_temp.warnings(options jsonb) returns text[]
language sql
return array(
  select split_part(w.words, ':', 1)
  from rdq.dlq_redrive('{"queue": "q"}', '{"dry_run": true}' || options) r, unnest(r.warnings) w (words)
  where w.words not like '%PERMANENT%'
);
select pg_temp.die(10);
select is(pg_temp.warnings('{}'), '{}', 'ten tasks need no guard');
select pg_temp.die(1);
select is(pg_temp.warnings('{}'), '{nothing guards this redrive}', 'more do');
select is(pg_temp.warnings('{"slow_start": true}'), '{}', 'slow start is one');
select is(pg_temp.warnings('{"canary": 2}'), '{}', 'and so is a canary');

select is(
  (pg_temp.error_of(format($$select rdq.dlq_redrive('{"queue": "q"}', '{"slow_start": true}'::jsonb || %L)$$, o.options))).message,
  'slow_start is given with canary, fail_fast, halt_at or halt_min', o.options || ' is refused')
from unnest(array['{"canary": 5}', '{"fail_fast": true}', '{"halt_at": null}', '{"halt_min": 5}']) o (options);

select * from finish();
rollback;
