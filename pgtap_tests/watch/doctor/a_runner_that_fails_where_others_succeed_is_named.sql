begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/doctor.psql
\ir ../../helpers/roles.psql
\ir ../../helpers/runners.psql
\set broken '{"type": "FileNotFoundError", "message": "no certificate"}'
select plan(25);

create function pg_temp.named() returns text
language sql
begin atomic
  select string_agg(f.runner || ' ' || f.handler, ', ' order by f.runner) from rdq.failing_runners() f;
end;

select pg_temp.afresh(600);
select pg_temp.run('a', 50), pg_temp.run('sick', 5, :'broken'), pg_temp.run('b', 65) from generate_series(1, 5);
select is(pg_temp.named(), 'sick upload', 'one that has failed 25 of 600');
select matches(
  pg_temp.found('q'),
  E'warning: runner sick fails where others succeed: 25 of its last 25 attempts of handler upload, against 0 of 110 on other runners; '
    'the last one \\d+ seconds? ago: FileNotFoundError: no certificate',
  'the doctor says so');
select is(f.fingerprints, (select c.fingerprints from rdq.causes('{}') c), 'with the cause') from rdq.failing_runners('q') f;
select pg_temp.create_role('viewer', '{other}');
select is(pg_temp.as_role('rdq_test_viewer', 'select count(*) from rdq.failing_runners()'), '0', 'only to those who see the queue');
select pg_temp.pass('10 minutes');
select pg_temp.run('a', 25);
select matches(pg_temp.found('q'), '^info: runner sick fails', 'also after its tasks have succeeded elsewhere');
select rdq.runner_seen('sick', 'host', rdq.version());
select matches(pg_temp.found('q'), '^warning: runner sick fails', 'which is a warning while it lives');
select pg_temp.pass('1 hour');
select is(pg_temp.found('q'), null, 'the doctor forgets it after an hour');
select is(pg_temp.named(), 'sick upload', 'and the list after a day');
select rdq.submit('q', 'upload', 'x') from generate_series(1, 3);
select pg_temp.run('sick', 3);
select is(pg_temp.named(), null, 'or when it has succeeded three times');

select pg_temp.afresh(270, '{upload,mail,bill}');
select pg_temp.run('a', 15), pg_temp.run('sick', 30, :'broken', 'upload') from generate_series(1, 6);
select is(pg_temp.named(), 'sick upload', 'one that fails only one of its handlers');

select pg_temp.afresh(200);
select pg_temp.run(r, 8, case when r like 'sick%' then '{"class": "PERMANENT"}' end)
from generate_series(1, 5) n, unnest('{a,sick1,b,sick2,c}'::text[]) with ordinality r order by n, ordinality;
select is(pg_temp.named(), 'sick1 upload, sick2 upload', 'two of five, whose failures are permanent');
select pg_temp.rows_are(
  $$ select name, count from rdq.dlq_totals('{}', 'runner') $$, $$ values ('sick1', 40), ('sick2', 40) $$, 'their dead letters are counted by runner');

select pg_temp.afresh(150);
select pg_temp.run('a', 20), pg_temp.run('old', 30, 'release') from generate_series(1, 3);
select is(pg_temp.named(), 'old upload', 'one that releases everything');

select pg_temp.afresh(300);
select pg_temp.run('a', 30), pg_temp.run('sick', 200), pg_temp.run('a', 30), pg_temp.run('sick', 12, :'broken'), pg_temp.run('a', 28);
select is(pg_temp.named(), 'sick upload', 'one that was healthy until just now');

select pg_temp.afresh(200);
select pg_temp.run('a', 8), pg_temp.run('flaky', 9, :'broken'), pg_temp.run('flaky', 1) from generate_series(1, 10);
select is(pg_temp.named(), 'flaky upload', 'one that succeeds now and then');

select pg_temp.afresh(60);
select rdq.runner_seen('a', 'host', rdq.version()), pg_temp.run('sick', 30, :'broken'), pg_temp.run('a', 30);
select is(pg_temp.named(), 'sick upload', 'one that was quicker than a runner that was there');

select pg_temp.afresh(60);
select pg_temp.run('first', 30, :'broken'), rdq.runner_seen('a', 'host', rdq.version()), pg_temp.run('a', 30);
select is(pg_temp.named(), null, 'not after an outage that ended before the other came');

select pg_temp.afresh(90);
select pg_temp.run('gone', 30), pg_temp.run('first', 30, :'broken'), pg_temp.run('a', 30);
select is(pg_temp.named(), null, 'even if a third had succeeded before it');

select pg_temp.afresh(60);
select pg_temp.run('alone', 30), pg_temp.run('alone', 30, :'broken');
select is(pg_temp.named(), null, 'not a single runner');

select pg_temp.afresh(300);
select pg_temp.run(r, 30) from unnest('{a,b,c}'::text[]) r;
select pg_temp.run(r, 30, :'broken') from unnest('{a,b,c}'::text[]) r;
select is(pg_temp.named(), null, 'not in a storm');
select pg_temp.run('a', 120);
select is(pg_temp.named(), null, 'nor when only one has worked since the storm');

select pg_temp.afresh(300);
select pg_temp.run('a', 5), pg_temp.run('a', 5, :'broken'), pg_temp.run('unlucky', 3, :'broken') from generate_series(1, 5);
select is(pg_temp.named(), null, 'not if the others fail half of theirs');

select pg_temp.afresh(90);
select pg_temp.run('a', 30), pg_temp.run('stops', 30, 'release'), pg_temp.run('a', 30);
select is(pg_temp.named(), null, 'not one that hands its tasks back as it stops');

select pg_temp.afresh(90);
select pg_temp.run('a', 30);
select count(*) from rdq.claim('{q}', 'dies', 30);
select pg_temp.pass('2 minutes');
select pg_temp.run('a', 30), pg_temp.run('a', 30);
select is(pg_temp.named(), null, 'nor one that has died once');

select pg_temp.afresh(90);
select pg_temp.run('a', 5), rdq.cancel((select c.task_id from rdq.claim('{q}', 'b', n / n) c)) from generate_series(1, 15) n;
select is(pg_temp.named(), null, 'nor one whose tasks were cancelled');

select * from finish();
rollback;
