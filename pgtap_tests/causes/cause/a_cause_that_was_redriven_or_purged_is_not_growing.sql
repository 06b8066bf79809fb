begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(5);

select rdq.create_queue(q.name) from unnest('{q,other}'::text[]) q (name);
create function pg_temp.die(queue text, handler text) returns void
language sql
begin atomic
  select rdq.submit(queue, handler, 'x', error => '{"type": "E", "class": "PERMANENT"}');
end;
create function pg_temp.growing(group_by text) returns text[]
language sql
begin atomic
  select array(
    select coalesce(t.handler, t.name) from rdq.dead_letter_trends(group_by => group_by) t where t.growing order by 1
  );
end;

select pg_temp.die('q', 'purged');
select pg_temp.pass('10 minutes');
select pg_temp.die('q', h.name) from unnest('{purged,redriven,redriven}'::text[]) h (name);
select pg_temp.die('other', 'redriven');
select is(pg_temp.growing('fingerprint'), '{purged,redriven}', 'both have recent deaths');

select rdq.start_run('purge', jsonb_build_object('queue', 'q', 'handler', 'purged', 'since', clock_timestamp() - interval '5 minutes'));
select is(pg_temp.growing('fingerprint'), '{redriven}', 'an old dead letter that is left does not grow');
select rdq.start_run('redrive', '{"queue": "q", "handler": "redriven"}', '{"slow_start": false}');
select is(pg_temp.growing('queue'), '{other}', 'the dead letters of another queue count only there');
select rdq.start_run('redrive', '{"queue": "other"}', '{"slow_start": false}');
select is(pg_temp.growing('fingerprint'), '{}', 'nothing grows when all were redriven');
select is(sum(t.count), 5::numeric, 'but the deaths still count') from rdq.dead_letter_trends() t;

select * from finish();
rollback;
