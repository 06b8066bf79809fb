begin isolation level read committed;
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
select plan(7);

select repeat(E'  File "mail.py", line 1, in send\n', 5) as frames \gset
create function pg_temp.dead(message text, stack text) returns uuid
return rdq.submit('q', 'h', 'x', error => jsonb_build_object('class', 'PERMANENT', 'message', message, 'stack', stack));

select
  pg_temp.dead('shop.example', :'frames' || 'to kim@shop.example') as across, pg_temp.dead('other.example', :'frames' || 'to kim@other.example') as other,
  pg_temp.dead('order 77', :'frames' || E'Bounce: kim@shop.example\nRefused: order 77') as chained,
  pg_temp.dead('no kim@shop.example', :'frames' || 'Refused: no kim@shop.example') as quoting,
  pg_temp.dead('p.example', :'frames' || 'cc kim@shop.example') as last_of_its_template \gset
select is(count(*), 4::bigint, 'two of the stacks have one template') from rdq.stack;
select is(jsonb_array_length(s.hits), 4, 'a search reads stacks as they were reported') from rdq.search('kim@shop.example', 'q', 'ALL', 10) s;

select rdq.erase_many('{}', '{kim@shop.example}');
select is(h.stack, :'frames' || 'to [erased]', 'a term that ends in the message is masked') from rdq.history(:'across') h;
select is(h.stack, :'frames' || 'to kim@other.example', 'but not for others with that template') from rdq.history(:'other') h;
select is(h.stack, :'frames' || E'Bounce: [erased]\nRefused: order 77', 'one in the template is masked there') from rdq.history(:'chained') h;
select is(h.stack, :'frames' || 'Refused: no [erased]', 'and one in the message is masked in the stack too') from rdq.history(:'quoting') h;
select is_empty($$ select from rdq.stack where content like '%cc kim@%' $$, 'a template with a part of the term goes with its last attempt');

select * from finish();
rollback;
