begin isolation level read committed;
\ir ../../helpers/lanes.psql
select plan(15);

-- Reports these tasks as successes, and returns what the same call has claimed.
create function pg_temp.exchange(names text, max_tasks integer default 100, queues text[] default '{q}') returns text
language sql
as $$
  select coalesce(string_agg(coalesce(convert_from(e.payload, 'UTF8'), left(e.claim_refused, 5)), ' ' order by e.payload), '')
  from (
    select array_agg(l.task_id) as ids, array_agg(l.claim_token) as tokens
    from rdq.lease l
    where l.task_id in (select pg_temp.id(n) from string_to_table(names, ' ') n)
  ) l
  cross join rdq.exchange(l.ids, l.tokens, null, queues, 'w', max_tasks) e
$$;

select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.start();
select pg_temp.put('a b', 9), pg_temp.start();
select is(pg_temp.exchange('a1 b1'), 'a2 b2', 'each lane goes on with its next task');

select pg_temp.put('c');
select is(pg_temp.exchange('a2', 1), 'c1', 'a lane that waits in line comes first');
select is(pg_temp.exchange('c1', 1), 'a3', 'and then the lane that had to wait');
select pg_temp.start();
select is_empty($$ select from rdq.gate where lane_id = rdq._lane_id('q', 'c') $$, 'an empty lane loses its gate in its last turn');
select is_empty('select from rdq.turn', 'and gets no turn');

select is(pg_temp.exchange('a3', queues => '{q,unknown}'), 'RD001', 'a claim is refused');
select is(pg_temp.start(), 'a4', 'and the lane has a turn');
select rdq.pause_queue('q');
select is(pg_temp.exchange('a4'), '', 'nothing starts in a paused queue');
select rdq.resume_queue('q');
select is(pg_temp.start(), 'a5', 'and the lane has a turn');

select rdq.pause_lane('q', 'b'), pg_temp.start();
select is(pg_temp.exchange('a5 b2'), 'a6', 'nothing starts in a paused lane');
select rdq.resume_lane('q', 'b'), pg_temp.start();
select rdq.cancel(pg_temp.id('b4')), pg_temp.start();
select is(pg_temp.exchange('a6 b3'), 'a7', 'nor behind a dead head');

select rdq.submit('q', 'h', 'plain'::text);
select is(pg_temp.exchange('a7'), 'a8 plain', 'a task without a lane is not passed over');
select rdq.alter_queue('q', '{"max_running": 1}'), pg_temp.start();
select is(pg_temp.exchange('a8'), '', 'and the limit of the queue holds');

select rdq.alter_queue('r', '{"lane_order": "strict", "lane_on_dead": "skip"}'), pg_temp.start(queue => 'r');
select pg_temp.put('d e f', 5, 'r'), pg_temp.start(queue => 'r'), pg_temp.fail('d1 e1 f1', 'PERMANENT');
select pg_temp.start(queue => 'r'), pg_temp.exchange('d2 e2 f2', queues => '{r}');
update rdq.gate set tat = '-infinity' where queue = 'r';  -- as 0.2.1 left the gates of busy strict lanes
select rdq.start_run('redrive', '{"queue": "r", "lane": "d"}', '{"out_of_order": true, "slow_start": false}');
select rdq.pause_lane('r', 'e');
select is(pg_temp.exchange('d3 e3 f3', queues => '{r}'), 'd1 f4', 'lanes with such gates start their earliest task');
select is_empty($$ select from rdq.gate where tat is not null $$, 'and the value is gone, also where nothing has started');

select * from finish();
rollback;
