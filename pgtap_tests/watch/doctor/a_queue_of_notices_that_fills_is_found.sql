begin;
\ir ../../helpers/doctor.psql
select plan(3);

select is_empty($$ select * from rdq._doctor_notices(0.25) $$, 'there is room');
select is(
  d.severity || ': ' || d.finding,
  'warning: the server''s notification queue is 26 % full: a session listens but does not read, because it is in a long transaction',
  'it fills')
from rdq._doctor_notices(0.26) d;
select lives_ok((select d.advice from rdq._doctor_notices(1) d), 'the advice can be pasted');

select * from finish();
rollback;
