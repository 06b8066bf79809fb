begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(13);

select from rdq.create_queue('q');
select pg_temp.create_role(c, '{q}') from unnest('{viewer,inspector,operator,admin}'::text[]) c;
select from rdq.submit('q', 'h', '{}');
select task_id as id, claim_token as token from pg_temp.claim_one('q') \gset
select format('select (checkpoint, attempt_no, redacted)::text from rdq.checkpoint(%L)', :'id') as read,
  format($$select rdq.set_checkpoint(%L, '987654321', 'bad item', if_life => 0)::text$$, :'id') as write \gset
select is_empty(:'read', 'no checkpoint, no row');
select from rdq.save_checkpoint(:'id', :'token', '60');
select is(pg_temp.as_role('rdq_test_inspector', :'read'), '(60,1,f)', 'an inspector reads it');
select is(pg_temp.as_role('rdq_test_viewer', :'read'), '42501', 'a viewer does not');
select throws_ok(:'write', 'RD004', null, 'that of a running task cannot be set');

select from rdq.fail(:'id', :'token', 'E', error_class => 'PERMANENT');
select from rdq.archive(:'id');
select is(pg_temp.as_role('rdq_test_operator', :'write'), '', 'that of an archived letter can');
select isnt_empty('select from rdq.archived', 'and it stays archived');
select from rdq.alter_queue('q', '{"redact": ["$.card"]}');
select is(pg_temp.as_role('rdq_test_operator', :'read'), '(,,t)', 'redact hides all of it');
select is(pg_temp.as_role('rdq_test_admin', :'read'), '(987654321,,f)', 'except from admins');

select from rdq.redrive(:'id');
select throws_ok(:'write', 'RD004', null, 'that of a waiting task cannot be set');
select from rdq.cancel(:'id');
select throws_ok(:'write', 'RD004', null, 'nor in another life than the one that was seen');
select rdq.set_checkpoint(:'id', null) from generate_series(1, 2);
select is_empty(:'read', 'null clears it');
select is(array_agg(a.after ->> 'has_checkpoint' order by a.id), '{true,false}', 'each change is audited')
from rdq.audit a where a.action = 'set_checkpoint';
select is_empty($$select from rdq.audit a where concat(a.before, a.after) ~ '987654321'$$, 'without the value');

select * from finish();
rollback;
