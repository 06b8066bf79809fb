begin;
\ir ../../helpers/standing.psql
select plan(12);

select pg_temp.stumble(12, lane => 'a'), pg_temp.die(6, lane => 'a'), pg_temp.die(5, lane => 'b'), pg_temp.hear();
select pg_temp.succeed('a');
select is(pg_temp.hear(), '', 'not within a minute of the last failure');
select is(
  pg_temp.hear('1 minute'),
  format($$A cause is probably over: 'h' works again in queue 'q', lane 'a'. 'E' Dead: 6 tasks, waiting for a retry: 12 tasks. $$
    || $$To send them: 'rdq-runner dlq redrive --queue q --cause %s --lane a --state dead --state retrying' $$
    || 'Still dead in other lanes: 5 tasks.', pg_temp.cause()),
  'then it says what is left, and how to send it');
select is(
  e.body - '{at,text,fingerprint,cause,command}'::text[],
  '{"kind": "cause_over", "queue": "q", "url": null, "handler": "h", "lane": "a", "lanes": ["a"], "error_type": "E", "message": null,
    "dead_letters": 6, "dead_elsewhere": 5, "retrying": 12, "at_least": false}',
  'the keys')
from event e where e.body ->> 'kind' = 'cause_over';
select is(pg_temp.hear() || pg_temp.hear('3 hours'), '', 'neither its end nor the tasks that still wait are told again');
select pg_temp.die(lane => 'a');
select alike(pg_temp.hear(), '%: a task of ''h'' died in queue ''q'', lane ''a''%', 'the next death is news, beside the old letters');
select pg_temp.die(lane => 'a');
select is(pg_temp.hear(), '', 'but not the one after it');

select rdq.retry_now(d.task_id) from rdq.due d where d.queue = 'q';
select pg_temp.again(99, 'a');
select pg_temp.again(99, 'b');
select alike(pg_temp.hear('1 hour'), '% works again in queue ''q'', lanes ''a'', ''b''. ''E'' No task is left.', 'lanes share a message');

select pg_temp.die(5, 'F'), pg_temp.die(5, 'F', lane => 'x; rm *'), pg_temp.hear('1 hour');
select pg_temp.succeed('x; rm *');
select alike(pg_temp.hear('1 hour'), '%Dead: 5 tasks. To send them: % --lane LANE'' Still%', 'a name is never part of a command unless it is plain');
select pg_temp.succeed();
select alike(
  pg_temp.hear('1 hour'), '%in queue ''q''. ''F'' Dead: 5 tasks. To send them: %--cause ________________'' Still dead in other lanes: 5 tasks.',
  'tasks without a lane');

select pg_temp.die(1, 'Bad', lane => 'c'), pg_temp.succeed('c') from generate_series(1, 6);
select pg_temp.hear();
select is(pg_temp.hear('1 hour'), '', 'bad payloads have no end');

select pg_temp.die(1, 'G', 'sync tenant ' || t || ': connection refused', lane => 'd') from string_to_table('alder birch cedar elm fir', ' ') t;
select pg_temp.hear('1 hour'), pg_temp.succeed('d');
select alike(
  pg_temp.hear('1 hour'), 'A cause is probably over: %Dead: 5 tasks. % --cause ' || (select c.cause from rdq.causes c where c.error_type = 'G') || ' --lane d''',
  'a folded cause ends under its name');
select rdq.start_run('purge', '{"queue": "q"}'), pg_temp.pass('8 days'), pg_temp.hear();
select is_empty('select from rdq.incident_record', 'a week later, what has no task left is forgotten');

select * from finish();
rollback;
