begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('r', '{"lane_order": "strict"}');
select rdq.set_lane('q', 'full', '{"max_running": 1}'), rdq.set_lane('q', 'slow', '{"per_second": 0.001}');
select rdq.set_lane('q', 'idle', '{"weight": 2}'), rdq.pause_lane('q', 'paused');
select pg_temp.put('full', 5), pg_temp.put('slow', 4), pg_temp.put('paused open done _'), pg_temp.start(), pg_temp.report('done1');
select pg_temp.report('open1', '{"type": "http.503", "retry_after": 300}');
select pg_temp.put('dead strict', 3, 'r'), pg_temp.start(queue => 'r'), pg_temp.fail('dead1', 'PERMANENT'), pg_temp.put('free');

select pg_temp.rows_are(
  $$
    select l.lane, running, waiting, dead, (select name from named where id = head_task_id), blocked_by, pg_temp.minutes(blocked_until)
    from rdq.lanes l
  $$,
  $$
    values
      ('dead',   0, 2, 1, 'dead1',   'dead_head',   null),
      ('open',   0, 1, 0, 'open1',   'breaker',     5),
      ('paused', 0, 1, 0, 'paused1', 'paused',      null),
      ('full',   1, 4, 0, 'full2',   'max_running', null),
      ('slow',   1, 3, 0, 'slow2',   'rate',        17),
      ('strict', 1, 2, 0, 'strict1', 'order',       null),
      ('free',   0, 1, 0, 'free1',   null,          null),
      ('idle',   0, 0, 0, null,      null,          null)
  $$,
  'rdq.lanes shows the worst first');
select pg_temp.rows_are(
  'select * from rdq.lane_stats() order by queue',
  $$
    values
      ('q', 1, 1, 0, 5, '{"breaker": 1, "paused": 1, "max_running": 1, "rate": 1}'::jsonb),
      ('r', 0, 0, 1, 2, '{"dead_head": 1, "order": 1}')
  $$,
  'lane_stats counts them');
select is(row(due, scheduled, oldest_due_age > '0')::text, '(9,1,t)', 'their tasks count for the queue') from rdq.queue_stats where queue = 'q';
select rdq.pause_queue('q');
select is(blocked_by, 'queue_paused', 'a lane shows what holds its queue') from rdq.lane_status('q', 'free');

select * from finish();
rollback;
