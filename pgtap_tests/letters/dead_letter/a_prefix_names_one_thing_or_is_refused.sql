begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql

select rdq.create_queue('ours'), rdq.create_queue('theirs');
select rdq.cancel(rdq.submit(t.queue, 'h', 'x', task_id => rpad(t.digits, 32, '0')::uuid))
from (values ('ours', 'aaaaaaaa1'), ('theirs', 'aaaaaaaa2'), ('ours', 'bbbbbbbb0'), ('ours', 'bbbbbbbbf')) t (queue, digits);
update rdq.dead set fingerprint = left(replace(task_id::text, '-', ''), 16);
select rdq.start_run('redrive', '{"queue": "theirs", "handler": "none"}', '{"slow_start": false}');
update rdq.run set run_id = rpad('cccccccc', 32, '0')::uuid;
select pg_temp.create_role('admin'), pg_temp.create_role('operator', '{ours}');

create temporary table sample (query text, in_all_queues text, in_ours text);
insert into sample values
  ($$ rdq.full_id('AAAAAAAA-1') $$, 'aaaaaaaa-1', 'aaaaaaaa-1'),
  ($$ rdq.full_id('aaaaaaaa2') $$, 'aaaaaaaa-2', 'RD003'),
  ($$ rdq.full_id('aaaaaaaa') $$, 'RD002', 'aaaaaaaa-1'),
  ($$ rdq.full_id('bbbbbbbb') $$, 'RD002', 'RD002'),
  ($$ rdq.full_id('cccccccc') $$, 'RD003', 'RD003'),
  ($$ rdq.full_id('cccccccc', 'redrive') $$, 'cccccccc-0', 'RD003'),
  ($$ rdq.full_id('cccccccc', 'queue') $$, 'RD002', 'RD002'),
  ($$ rdq.full_id('aaaaaaa') $$, 'RD002', 'RD002'),
  ($$ rdq.full_id(null) $$, 'RD002', 'RD002'),
  ($$ rdq.dlq_list('{"fingerprint": "aaaa"}') $$, 'RD002', 'aaaaaaaa-1'),
  ($$ rdq.dlq_list('{"queue": "ours", "fingerprint": "aaaa"}') $$, 'aaaaaaaa-1', 'aaaaaaaa-1'),
  ($$ rdq.dlq_list('{"fingerprint": "aaaaaaaa2"}') $$, 'aaaaaaaa-2', 'RD003'),
  ($$ rdq.dlq_list('{"fingerprint": "bbbb"}') $$, 'RD002', 'RD002'),
  ($$ rdq.dlq_list('{"fingerprint": "abab"}') $$, 'RD003', 'RD003'),
  ($$ rdq.dlq_list('{"fingerprint": "aaa"}') $$, 'RD002', 'RD002'),
  ($$ rdq.dlq_groups('{"fingerprint": "bbbbbbbbf"}') $$, 'bbbbbbbbf0', 'bbbbbbbbf0'),
  ($$ rdq.start_run('purge', '{"fingerprint": "aaaaaaaa1"}') $$, 'RD002', 'RD002'),
  ($$ rdq.start_run('redrive', '{"fingerprint": "aaaaaaaa1"}', '{"slow_start": false}') $$, 'RD002', 'RD002');
select plan(2 * count(*)::integer + 1) from sample;

select is(left(pg_temp.as_role(r.role, 'select * from' || s.query), 10), r.answer, r.role || s.query)
from sample s
cross join lateral (values ('rdq_test_admin', s.in_all_queues), ('rdq_test_operator', s.in_ours)) r (role, answer);
select is(
  pg_temp.hint_of($$ select rdq.dlq_list('{"fingerprint": "bbbb"}') $$),
  'Give more digits. Two of them are bbbbbbbb00000000 and bbbbbbbbf0000000.', 'the hint shows where they differ');

select * from finish();
rollback;
