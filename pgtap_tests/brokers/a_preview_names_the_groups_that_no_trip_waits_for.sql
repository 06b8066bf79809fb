begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(8);

create function pg_temp.named(filter jsonb default '{"queue": "billing"}') returns text[]
language sql
return array(
  select split_part(w, ',', 1) from rdq.preview_run('redrive', filter) r, unnest(r.warnings) w where w ~ 'from the group'
);

select pg_temp.take(l.name, jsonb_strip_nulls(jsonb_build_object('summary', jsonb_build_object('group', l.failed))))
from (
  values ('a', 'billing'), ('b', 'billing-retry-0'), ('c', 'shipping'), ('d', 'shipping'), ('e', '{a|b}%s'), ('f', null)
) l (name, failed);
select is(pg_temp.named(), '{}', 'no group is named while each trip waits for its own');

select rdq.source_groups('billing', '{billing,null}');
select is(pg_temp.named(), array['1 letter is from the group {a|b}%s', '2 letters are from the group shipping'],
  'other groups are named, also for letters that were stored before the setting');
select is(pg_temp.named(jsonb_build_object('task_ids', array[pg_temp.id('a')])), '{}', 'but only if they are selected');
select matches((rdq.group_warnings('billing', '{shipping,billing,null}'))[1],
  '^3 letters are from the group shipping, but success is presumed after a read by billing[.]',
  'a check counts the stored letters and the next ones');

select rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 day', '{"orders.retry": true}');
select is(cardinality(pg_temp.named()), 2, 'a new return_to does not hide them');
select rdq.source_groups('billing', '{billing,shipping}');
select is(cardinality(pg_temp.named()), 1, 'a group that is added is no longer named');
select rdq.source_groups('billing', '{}');
select is(pg_temp.named(), '{}', 'nor is any when the setting is removed');
select rdq.source_groups('billing', '{billing}'), rdq.source_seen('billing', 'kafka', false, '5 minutes', '1 day');
select is(rdq.group_warnings('billing'), '{}', 'a source that returns nothing presumes nothing');

select * from finish();
rollback;
