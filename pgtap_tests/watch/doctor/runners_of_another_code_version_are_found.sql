begin;
\ir ../../helpers/common.psql
\ir ../../helpers/doctor.psql
select plan(8);

select rdq.runner_seen('r', 'host', rdq.version(), 'v1');
select rdq.runner_seen('patched', 'host', regexp_replace(rdq.version(), E'\\d+$', '99'), 'v1');
select rdq.runner_seen('own', 'host', 'my own worker');
select is_empty($$ select * from rdq.doctor() $$, 'runners of one code version are no finding');
select rdq.runner_seen('newer', 'host', '99.1.0'), rdq.runner_seen('older', 'host', '0.2.0.dev0');
select is_empty($$ select * from rdq.doctor() $$, 'nor runners of a newer or an older package');

select rdq.runner_seen('s', 'host', rdq.version(), E'v\n2');
select is(pg_temp.found('runners'), 'info: 2 code versions run at once: v 2 (1), v1 (2)', 'two code versions');
select is(d.severity, 'info', 'which is as it is in a deploy') from rdq.doctor() d;
update rdq.runner r set seen_at = r.seen_at - interval '31 seconds' where r.runner = 's';
select is(pg_temp.found('runners'), null, 'until the old ones are gone');
select rdq.runner_seen('s', 'host', rdq.version(), 'v1');
select is(pg_temp.found('runners'), null, 'the same one');
select is_empty($$ select * from rdq.doctor() $$, 'nothing else');

-- A finding is a sentence, whatever somebody has made up.
select rdq.runner_seen('x' || n, 'host', '99.' || n, 'v' || n) from generate_series(1, 30) n;
select is(
  pg_temp.found('runners'),
  'info: 30 code versions run at once: v1 (4), v10 (1), v11 (1), v12 (1), v13 (1), v14 (1), v15 (1), v16 (1), v17 (1), v18 (1), ...',
  'ten of many code versions');

select * from finish();
rollback;
