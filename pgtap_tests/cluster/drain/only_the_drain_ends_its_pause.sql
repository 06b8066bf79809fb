begin;
select plan(9);
\ir ../../helpers/common.psql

create temp view pauses as
select string_agg(queue || ': ' || coalesce(pause_reason, 'no reason'), ', ' order by queue) from rdq.queue where paused_at is not null;

select rdq.create_queue(q) from unnest('{before,during,never,silent}'::text[]) q;
select rdq.pause_queue('before', 'the bank is down'), rdq.pause_queue('silent');
select rdq.pause_queue(queue, rdq._drain_reason('old:5432')) from rdq.queues cross join generate_series(1, 2);
select rdq.pause_queue('during', 'a typo'), rdq.pause_queue('during', 'a bad deploy');

select throws_ok(format('select rdq.resume_queue(%L)', queue), 'RD004', null, queue || ' is not resumed') from rdq.queues;
select throws_ok($$ select rdq.resume_queue('never', 'now', 'infinity') $$, 'RD004', null, 'nor by who has seen the pause');
select alike(pg_temp.hint_of($$ select rdq.resume_queue('before') $$), '%: rdq-runner cluster drain old:5432  # with the same%');
select is_empty($$ select rdq._drain_obstacles('old:5432', '{}') $$, 'the drain knows them all as its own');

select rdq.resume_queue(queue, 'the drain has finished') from rdq.queues;
select is((table pauses), 'before: the bank is down, during: a bad deploy, silent: no reason', 'the pauses of operators outlast it');
select rdq.resume_queue(queue) from rdq.queues;
select is((table pauses), null, 'and end as ever');

select * from finish();
rollback;
