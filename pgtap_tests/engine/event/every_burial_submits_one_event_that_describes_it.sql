begin;
\ir ../../helpers/events.psql
select plan(7);

select pg_temp.die(error_type => 'KeyError', message => 'no total', lane => 'acme');
select is(
  e.body - 'at',
  jsonb_build_object(
    'kind', 'dead', 'queue', 'q', 'task_id', d.task_id, 'handler', 'h', 'lane', 'acme', 'redrive_count', 0,
    'dead_reason', 'PERMANENT', 'error_class', 'PERMANENT', 'error_type', 'KeyError', 'message', 'no total',
    'fingerprint', d.fingerprint, 'code_version', 'v1', 'url', null,
    'text', E'A task of `h` died in queue `q`, lane `acme` (PERMANENT).\n`KeyError: no total`'),
  'it has these keys, no payload, and no link without console_url')
from event e, rdq.dead d
where e.handler = 'dead';
select is(array_agg(c.content_type::text), '{application/json}', 'a worker gets it as JSON') from rdq.claim('{r}', 'w', 9) c where c.handler = 'dead';

select pg_temp.die(3);
select is(pg_temp.told('dead'), 'dead E, dead E, dead E, dead KeyError', 'a batch has one for each task');

select rdq.cancel(rdq.submit('q', 'h', 'x'));
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT", "type": "AtOnce"}');
select rdq.submit('q', 'h', 'x', give_up_at => clock_timestamp() + '1 minute');
select pg_temp.pass('2 minutes');
select rdq.tick(queues => '{q}');
select set_eq(
  $$ select (body ->> 'task_id')::uuid from event where handler = 'dead' $$, $$ select task_id from rdq.dead where queue = 'q' $$,
  'also for a cancel, a submitted failure and a deadline');

select pg_temp.put('a');
select pg_temp.start(), pg_temp.fail('a1');
select is(count(*), 7::bigint, 'a failure that is retried has none') from event where handler = 'dead';

select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "linked", "console_url": "https://rdq.example/console/"}}');
select pg_temp.die();
select is(
  array[e.body ->> 'url', split_part(e.body ->> 'text', E'\n', 3)],
  array_fill('https://rdq.example/console/tasks/' || (e.body ->> 'task_id'), '{2}'),
  'with console_url, the text ends with a link')
from event e
where e.handler = 'linked';

select rdq.alter_queue('r', '{"lane_by": "handler", "give_up_after": "1 hour"}');
select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "laned"}}');
select pg_temp.die();
select is(t.lane || ' ' || pg_temp.minutes(t.give_up_at), 'laned 60', 'the settings of the target apply') from rdq.tasks t where t.handler = 'laned';

select * from finish();
rollback;
