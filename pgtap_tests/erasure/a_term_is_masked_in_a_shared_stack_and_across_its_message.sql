begin isolation level read committed;
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
select plan(9);

select repeat(E'  File "mail.py", line 1, in send\n', 5) as frames \gset
create function pg_temp.dead(message text, stack text) returns uuid
return rdq.submit('q', 'h', 'x', error => jsonb_build_object('class', 'PERMANENT', 'message', message, 'stack', stack));

select
  pg_temp.dead('Lee', :'frames' || 'to Kim Lee') as across, pg_temp.dead('Park', :'frames' || 'to Kim Park') as other,
  pg_temp.dead('order 77', :'frames' || E'Bounce: Kim Lee\nRefused: order 77') as chained,
  pg_temp.dead('no Kim Lee', :'frames' || 'Refused: no Kim Lee') as quoting,
  pg_temp.dead('Lee', :'frames' || 'cc Kim Lee') as last_of_its_template \gset
select is(count(*), 4::bigint, 'two of the stacks have one template') from rdq.stack;
select is(jsonb_array_length(s.hits), 4, 'a search reads stacks as they were reported') from rdq.search('Kim Lee', 'q', 'ALL', 10) s;

select rdq.erase_many('{}', '{Kim Lee}');
select is(h.stack, :'frames' || 'to [erased]', 'a term that ends in the message is masked') from rdq.history(:'across') h;
select is(h.stack, :'frames' || 'to Kim Park', 'but not for others with that template') from rdq.history(:'other') h;
select is(h.stack, :'frames' || E'Bounce: [erased]\nRefused: order 77', 'one in the template is masked there') from rdq.history(:'chained') h;
select is(h.stack, :'frames' || 'Refused: no [erased]', 'and one in the message is masked in the stack too') from rdq.history(:'quoting') h;
select is_empty($$ select from rdq.stack where content like '%cc Kim%' $$, 'a template with a part of the term goes with its last attempt');

select pg_temp.dead('0', :'frames' || E'order 47110\nKeyError: 0') as ends_so, pg_temp.dead('4711', :'frames' || E'order 47110\nKeyError: 4711') as begins_so \gset
select rdq.erase_many('{}', '{4711}');
select is(h.stack, :'frames' || E'order 47110\nKeyError: 0', 'a longer number stays whole, if it ends like the message') from rdq.history(:'ends_so') h;
select is(h.stack, :'frames' || E'order 47110\nKeyError: [erased]', 'or begins like it') from rdq.history(:'begins_so') h;

select * from finish();
rollback;
