begin;
\ir ../helpers/common.psql
select plan(5);

select results_eq(
  $$select topic, summary collate "default" from rdq.help where name = 'submit()'$$,
  $$values ('submit', 'Submits one task and returns its id')$$, 'overloads have one line'
);
select is_empty($$select name from rdq.help where topic is null or (length(summary) between 10 and 76) is not true$$,
  'each has a topic and a short summary');
select is_empty($$select name from rdq.help where name in ('_run_totals', '_bury()')$$, 'private ones are left out');
select is((select count(*) from rdq.help where name in ('causes', 'causes()')), 2::bigint, 'a view and a function may share a name');
select is(
  array(select name collate "default" from rdq.help where name like 'call %'), '{call work()}', 'a procedure is shown as it is called'
);

select * from finish();
rollback;
