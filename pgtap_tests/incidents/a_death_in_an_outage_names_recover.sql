begin;
\ir ../helpers/recovery.psql
\ir ../helpers/roles.psql
select plan(10);

select rdq.alter_queue('q', '{"recover": null}');
select pg_temp.down(502), pg_temp.lose('a');
select alike(pg_temp.hear(), 'New cause: % With the queue setting ''recover'', %', 'a 502 kills in a queue without the setting');
select pg_temp.lose('b');
select matches(pg_temp.hear(), '^A cause has spread: (?!.*recover)', 'which is said once');
select pg_temp.down(422), pg_temp.lose('c');
select matches(pg_temp.hear(), '^New cause: (?!.*recover)', 'and not for a bad payload');
select rdq.alter_queue('q', '{"recover": true}');
select pg_temp.down(503), pg_temp.lose('d');
select matches(pg_temp.hear('0'), '^New cause: (?!.*queue setting).*rdq keeps trying', 'nor in a queue that has it');

select pg_temp.down(more => '{"type": "KeyError", "class": null}'), pg_temp.live('5 minutes');
select is((select max(h.attempt_no) from rdq.history(pg_temp.id('d1')) h where h.error_type = 'KeyError'), 2, 'a probe meets another error');
select is(rdq.cause_kind(pg_temp.id('d1')), 'OUTAGE', 'but its letter keeps its cause');
select pg_temp.down(401), pg_temp.lose('e'), pg_temp.put('f');
select is(array[rdq.cause_kind(pg_temp.id('c1')), rdq.cause_kind(pg_temp.id('e1'))], '{OTHER,REFUSAL}', 'a 422 and a 401');
select is(rdq.cause_kind(pg_temp.id('f1')), null, 'a task that has not failed');

create role rdq_test_of_q;
create role rdq_test_of_r;
select rdq.grant_access('rdq_test_of_q', 'viewer', '{q}'), rdq.grant_access('rdq_test_of_r', 'viewer', '{r}');
select is(pg_temp.as_role('rdq_test_of_q', format('select rdq.cause_kind(%L)', pg_temp.id('a1'))), 'OUTAGE', 'a viewer is told');
select is(pg_temp.as_role('rdq_test_of_r', format('select rdq.cause_kind(%L) is null', pg_temp.id('a1'))), 'true', 'one of another queue is not');

select * from finish();
rollback;
