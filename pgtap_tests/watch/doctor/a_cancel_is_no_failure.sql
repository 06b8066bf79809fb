begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/doctor.psql
\ir ../../helpers/runners.psql
select plan(9);

select pg_temp.afresh(1500, '{a,b,c}');
select c.done from rdq.start_run('cancel', task_ids => array(select d.task_id from rdq.due d), max_tasks => 10000) c;
select is(pg_temp.found('q'), null, 'the doctor says nothing of cancelled tasks');
select is_empty($$ select * from rdq.dead_letter_trends(group_by => 'queue') $$, 'they are no trend');
select is((t.count, t.growing)::text, '(1500,f)', 'unless one asks for them')
from rdq.dead_letter_trends('{"dead_reason": "CANCELLED"}', group_by => 'queue') t;
select is(bool_or(g.growing), false, 'and their groups do not grow') from rdq.dlq_groups() g;

select rdq.submit('q', 'h', 'x') from generate_series(1, 3);
select pg_temp.run('w', 2, '{"type": "E", "class": "PERMANENT"}'), pg_temp.run('w', 1, '{"type": "E"}');
select matches(
  pg_temp.found('q'), E'^info: 2 dead letters, the oldest for \\d+ seconds?; growing: 2 died in the last five minutes$', 'failures among them are found');

select c.cause from rdq.causes c \gset
select pg_temp.pass('10 minutes');
select rdq.note_cause('q', :'cause', 'RESOLVED');
select rdq.create_queue('chat'), rdq.alter_queue('q', '{"on_dead": {"queue": "chat", "handler": "post"}}');
select rdq.cancel(d.task_id) from rdq.due d;
select is((g.count, g.growing)::text, '(3,f)', 'to cancel a failing task does not make its cause grow') from rdq.dlq_groups() g where g.fingerprint = :'cause';
select is(n.state, 'RESOLVED', 'nor reopen it') from rdq.cause_notes() n;
select is(pg_temp.found('q'), 'info: 2 dead letters, the oldest for 10 minutes', 'nor change what the doctor says');
select is(
  convert_from(t.payload, 'UTF8')::jsonb ->> 'text', 'A task of `h` was cancelled in queue `q`.', 'and the chat is told of a cancel, not of a death')
from rdq.task t where t.queue = 'chat';

select * from finish();
rollback;
