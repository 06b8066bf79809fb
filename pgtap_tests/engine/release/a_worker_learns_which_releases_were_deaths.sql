begin;
select plan(1);

select rdq.create_queue('q', '{"max_releases": 0}');
select rdq.submit('q', 'goes-on', 'x'), rdq.submit('q', 'spent', 'x', max_attempts => 1),
  rdq.submit('q', 'late', 'x', give_up_at => clock_timestamp() + interval '1 hour'), rdq.submit('q', 'lost', 'x');
create temp table held as select task_id, claim_token, handler from rdq.claim('{q}', 'tester', 4);
update held set claim_token = gen_random_uuid() where handler = 'lost';

select set_eq(
  $$
    select h.handler, b.next_attempt_at > clock_timestamp() + interval '1 hour', b.dead_reason
    from rdq.hand_back(array(select task_id from held), array(select claim_token from held), delay => '2 hours') b
    join held h using (task_id)
  $$,
  $$ values ('goes-on', true, null), ('spent', null, 'UNROUTABLE'), ('late', null, 'DEADLINE') $$,
  'each task that was held has its next attempt, or the reason of its death'
);

select * from finish();
rollback;
