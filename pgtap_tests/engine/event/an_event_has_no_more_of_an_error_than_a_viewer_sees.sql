begin;
\ir ../../helpers/events.psql
select no_plan();

\set error 'card 4111111111111111 of kim@shop.example was declined with status 402'
\set gist 'card <id> of <id> was declined with status <id> (402)'
savepoint empty;

select pg_temp.stumble(10, 'Declined', :'error'), pg_temp.hear();
select pg_temp.die(1, 'Declined', :'error'), pg_temp.hear();
select rdq.submit('q', 'h', 'the payload');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 100) c;
select pg_temp.hear('2 minutes'), pg_temp.hear('1 day');
select results_eq(
  $$ select body ->> 'kind' collate "C", body ->> 'message' collate "C" from event where handler = 'chat' order by 1 $$,
  format($$ select k collate "C", %L collate "C" from unnest('{cause_failing,cause_over,new_cause}'::text[]) k $$, :'gist'),
  'the events about a cause have its gist'
);
select is(count(*), 0::bigint, 'and no text has a value') from event where body ->> 'text' ~ '4111|kim';
select is(body ->> 'message', :'error', 'the handler of on_dead has the message') from event where handler = 'dead';

rollback to empty;
select rdq.alter_queue('q', '{"redact": ["$.card"]}');
select pg_temp.die(1, 'Declined', :'error');
select is(body ->> 'message', :'gist', 'unless the queue redacts') from event where handler = 'dead';

select * from finish();
rollback;
