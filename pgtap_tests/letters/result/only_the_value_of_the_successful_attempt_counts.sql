begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select plan(10);

select from rdq.create_queue('q');
select pg_temp.create_role(c, '{q}') from unnest('{viewer,inspector,admin}'::text[]) c;
select from rdq.submit('q', 'h', '{}');
select task_id as id, claim_token as former from pg_temp.claim_one('q') \gset
select format('select (status, result, problem, redacted)::text from rdq.result(%L)', :'id') as read \gset
select from rdq.save_result(:'id', :'former', '1');
select is(pg_temp.as_role('rdq_test_inspector', :'read'), '(IN_FLIGHT,,,f)', 'a value waits for the success');
select from rdq.snooze(:'id', :'former', '0');
select claim_token as token from pg_temp.claim_one('q') \gset
select throws_ok(format($$select rdq.save_result(%L, %L, '2')$$, :'id', :'former'), 'RD004');
select from rdq.complete(:'id', :'token');
select is(pg_temp.as_role('rdq_test_inspector', :'read'), '(SUCCEEDED,,,f)', 'that of an earlier attempt never counts');

select from rdq.submit('q', 'h', '{}');
select task_id as id, claim_token as token from pg_temp.claim_one('q') \gset
select throws_ok(format($$select rdq.save_result(%L, %L, '2', 'both')$$, :'id', :'token'), 'RD002');
select throws_ok(format($$select rdq.save_result(%L, %L, to_jsonb(repeat('x', 65535)))$$, :'id', :'token'), 'RD006');
select from rdq.save_result(:'id', :'token', '2');
select from rdq.save_result(:'id', :'token', null, 'large');
select from rdq.complete(:'id', :'token');
select is((result, problem)::text, '(,large)', 'a problem replaces a value') from rdq.result(:'id');

select from rdq.submit('q', 'h', '{}');
select task_id as id, claim_token as token from pg_temp.claim_one('q') \gset
select format('select (result, redacted)::text from rdq.result(%L)', :'id') as read \gset
select from rdq.save_result(:'id', :'token', '3');
select from rdq.complete(:'id', :'token');
select is(pg_temp.as_role('rdq_test_inspector', :'read'), '(3,f)', 'an inspector reads it');
select is(pg_temp.as_role('rdq_test_viewer', :'read'), '42501', 'a viewer does not');
select from rdq.alter_queue('q', '{"redact": ["$.card"]}');
select is(pg_temp.as_role('rdq_test_inspector', :'read'), '(,t)', 'redact hides all of it');
select is(pg_temp.as_role('rdq_test_admin', :'read'), '(3,f)', 'except from admins');

select * from finish();
rollback;
