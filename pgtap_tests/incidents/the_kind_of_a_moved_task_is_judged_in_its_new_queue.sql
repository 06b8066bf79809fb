-- An attempt keeps the name of the queue in which it ran, and that queue may be gone.
begin isolation level read committed;  -- as rdq.drop_queue asks for
\ir ../helpers/common.psql
\ir ../helpers/roles.psql
select plan(3);

select rdq.create_queue('old', '{"max_attempts": 1}'), rdq.create_queue('new');
select rdq.submit('old', 'h', 'x') as id \gset
select rdq.fail(c.task_id, c.claim_token, 'Down', error_class => 'TRANSIENT') from rdq.claim('{old}', 'w') c;
select rdq.redrive(:'id', to_queue => 'new');
select rdq.cancel(:'id');

create role rdq_test_of_old;
create role rdq_test_of_new;
select rdq.grant_access('rdq_test_of_old', 'viewer', '{old}'), rdq.grant_access('rdq_test_of_new', 'viewer', '{new}');
select is(pg_temp.as_role('rdq_test_of_new', format('select rdq.cause_kind(%L)', :'id')), 'OUTAGE', 'a viewer of the new queue is told');
select is(pg_temp.as_role('rdq_test_of_old', format('select rdq.cause_kind(%L) is null', :'id')), 'true', 'one of the old queue is not');

select rdq.drop_queue('old');
select is(rdq.cause_kind(:'id'), 'OUTAGE', 'the old queue may be dropped');

select * from finish();
rollback;
