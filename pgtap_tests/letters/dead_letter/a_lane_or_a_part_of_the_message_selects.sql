begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
\ir ../../helpers/partners.psql

select pg_temp.refuse('acme', 2, E'100% of a_b \\ failed', 'mails');
select pg_temp.refuse(null, 1, repeat('x', 197) || 'abcdef');

create temporary table sample (filter jsonb, matches bigint, why text);
insert into sample values
  ('{"lane": "acme"}', 107, 'a lane, in every queue'),
  ('{"lane": "acme", "queue": "mails"}', 2, 'or in one'),
  ('{"lane": "acm"}', 0, 'by its whole name'),
  ('{"message": "''422 "}', 23, 'a part of the message'),
  ('{"message": "Unprocessable", "lane": "hooli"}', 6, 'both'),
  ('{"message": "unprocessable"}', 0, 'upper and lower case differ'),
  ('{"message": "%"}', 2, 'a percent sign is itself'),
  ('{"message": "_"}', 2, 'so is an underscore'),
  (jsonb_build_object('message', E'\\'), 2, 'and a backslash'),
  ('{"message": "Client*Gone"}', 0, 'and an asterisk'),
  ('{"message": "xabc"}', 1, 'the first 200 characters are matched'),
  ('{"message": "xabcd"}', 0, 'and no more'),
  ('{"queue": "hooks", "lane": null}', 129, 'a null is no condition');
insert into sample select jsonb_build_object('task_ids', (array_agg(d.task_id))[1:3]), 3, 'ids' from rdq.dead d;

select plan(count(*)::integer + 19) from sample;

select throws_ok(
  $$ select rdq.purge(task_id) from rdq.dlq_list('{"task_ids": null}') $$, 'RD002', 'filter.task_ids is null',
  'a list of no ids does not list all'
);

select is(
  array[
    (select count(*) from rdq.dlq_list(s.filter, 1000)),
    (select coalesce(sum(count), 0) from rdq.dlq_groups(s.filter)),
    (select coalesce(sum(sampled), 0) from rdq.dlq_groups(s.filter)),
    (select coalesce(sum(count), 0) from rdq.dlq_totals(s.filter, 'handler')),
    (select coalesce(sum(count), 0) from rdq.dlq_totals(s.filter, 'lane')),
    (select coalesce(sum(count), 0) from rdq.dlq_timeline(s.filter)),
    (select matched from rdq.preview_run('redrive', jsonb_strip_nulls(s.filter))),
    (select matched from rdq.preview_run('purge', jsonb_strip_nulls(s.filter))),
    (select matched from rdq.preview_run('archive', jsonb_strip_nulls(s.filter))),
    (select count(*) from rdq.dead d where rdq._matches(d, rdq._read_filter(s.filter), null))
  ]::bigint[],
  array_fill(s.matches, '{10}'), s.why)
from sample s;

select is((pg_temp.error_of(format('select rdq.dlq_list(%L)', w.filter))).message collate "C" like w.message, true, w.message)
from (
  values
    ('{"message": ""}', 'message has 0 characters'),
    (jsonb_build_object('message', repeat('x', 201))::text, 'message has 201 characters'),
    ('{"lane": ""}', 'lane has 0 bytes'),
    ('{"lane": ["a", "b"]}', 'filter.lane is not a text: an array'),
    ('{"lanes": "a"}', 'filter has an unknown key: lanes'),
    ('{"except_reason": "CANCELLED"}', 'filter has an unknown key: except_reason'),
    ('{"since": "soon"}', 'filter.since is not a date or time: soon'),
    ('{"task_ids": []}', 'task_ids is empty%'),
    ('[]', 'filter is not a JSON object')
) w (filter, message);

select is(
  array(select concat_ws(' ', name, count, queues) from rdq.dlq_totals('{}', 'lane')),
  '{"acme 105 {hooks}", "globex 8 {hooks}", "hooli 6 {hooks}", "initech 5 {hooks}", "umbrella 4 {hooks}", "acme 2 {mails}", "1 {hooks}"}',
  'totals have a row for each lane, and one for dead letters without');
select is(
  (select row(g.first_dead_at, g.last_dead_at, g.sample_task_id)::text from rdq.dlq_groups('{"lane": "hooli"}') g),
  (select row(min(dead_at), max(dead_at), (array_agg(task_id order by dead_at desc))[1])::text from rdq.dead_letters where lane = 'hooli'),
  'a group begins and ends with dead letters that match');
select is(
  array(select task_id from rdq.dlq_list('{"lane": "globex"}', 5, (select min(page) from rdq.dlq_list('{"lane": "globex"}', 5)))),
  array(select task_id from rdq.dead_letters where lane = 'globex' offset 5), 'a list has pages');

create role rdq_test_mailer;
select rdq.grant_access('rdq_test_mailer', 'operator', '{mails}');
select is(pg_temp.as_role('rdq_test_mailer', $$ select (count, lanes) from rdq.dlq_groups('{"lane": "acme"}') $$),
  '(2,"[{""lane"": ""acme"", ""count"": 2}]")', 'a lane leads into no queue of others');

select * from rdq.start_run('redrive', '{"message": "Unprocessable"}', '{"per_second": 0.001, "slow_start": false}') \gset
select alike(p.warnings[1], '6 also belong to redrive%', 'an overlap is found by both')
from rdq.preview_run('redrive', '{"lane": "hooli"}') p;
select is(p.left_out, '{"redriving": 6}', 'and a purge leaves it out')
from rdq.preview_run('purge', '{"lane": "hooli"}') p;
select rdq.alter_run(:'run_id', null);
select rdq.tick();
select is(array[count(*), count(*) filter (where message like '%Unprocessable%')], '{108,0}', 'the ticks of a redrive keep to its message')
from rdq.dead;

select pg_temp.refuse('other', 3, 'm'), pg_temp.refuse('acme', 900, 'm');
select rdq.start_run('purge', '{"queue": "hooks", "lane": "acme"}');
select alike(p.warnings[1], '5 also belong to purge%', 'and by the lane of a purge') from rdq.preview_run('purge', '{"message": "m"}') p;
select rdq.tick();
select is(array(select concat_ws(' ', name, count) from rdq.dlq_totals('{}', 'lane')), '{"other 3", "acme 2", "1"}',
  'the ticks of a purge keep to its lane');

select * from finish();
rollback;
