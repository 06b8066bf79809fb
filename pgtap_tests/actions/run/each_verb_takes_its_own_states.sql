begin;
\ir ../../helpers/runs.psql
select plan(19);

select pg_temp.put('s'), pg_temp.drain(), pg_temp.put('t'), pg_temp.fail(pg_temp.start()), pg_temp.put('r'), pg_temp.start();
select pg_temp.put('w'), pg_temp.bury('d a', 1), rdq.archive(pg_temp.id('a1'));
select array_agg(n.id) || rdq.uuid_v7() as ids from named n \gset
create function pg_temp.takes(verb text, filter jsonb, ids uuid[] default null) returns jsonb
language sql
return case
  when ids is null then (select p.states from rdq.preview_run(verb, filter) p)
  else (select p.states from rdq.preview_run(verb, filter, task_ids => ids) p)
end;

select is(pg_temp.takes('redrive', '{"queue": "q"}'), '{"dead": 1, "retrying": 1}', 'a redrive');
select is(pg_temp.takes('redrive', '{}', :'ids'), '{"dead": 1, "retrying": 1, "archived": 1}', 'an id names an archived letter too');
select is(pg_temp.takes('cancel', '{"queue": "q"}'), '{"waiting": 1, "retrying": 1, "running": 1}', 'a cancel');
select is(pg_temp.takes('cancel', '{"queue": "q", "error_class": "TRANSIENT"}'), '{"retrying": 1}', 'only what has failed has an error');
select is(pg_temp.takes('cancel', '{"queue": "q", "lane": "w"}'), '{"waiting": 1}', 'but each has a lane');
select is(pg_temp.takes('archive', '{"queue": "q"}'), '{"dead": 1}', 'an archive');
select is(pg_temp.takes('restore', '{"queue": "q"}'), '{"archived": 1}', 'a restore');
select is(pg_temp.takes('purge', '{"queue": "q"}'), '{"dead": 1}', 'a purge by a filter spares the archive');
select is(pg_temp.takes('purge', '{"queue": "q", "states": ["archived"]}'), '{"archived": 1}', 'unless it is asked for');
select is(pg_temp.takes('purge', '{}', :'ids'), '{"dead": 1, "archived": 1, "succeeded": 1}', 'by id it takes all that has ended');
select is(pg_temp.takes('purge', jsonb_build_object('task_ids', :'ids'::uuid[])), pg_temp.takes('purge', '{}', :'ids'), 'however the ids are given');
select is(p.left_out, '{"unknown": 1, "repeated": 7, "waiting": 1, "running": 1, "succeeded": 1, "unmatched": 2}', 'every other id is accounted for')
from rdq.preview_run('redrive', '{"lane": "d"}', task_ids => :'ids'::uuid[] || :'ids') p;
select is(sum((g ->> 'count')::integer), 2::bigint, 'failing and dead tasks are grouped alike')
from rdq.preview_run('redrive', '{"queue": "q"}') p, jsonb_array_elements(p.groups) g;

select pg_temp.stored() as before \gset
select is(array_agg(e.code), array_fill('RD002'::text, '{9}'), 'what makes no sense is refused')
from unnest(array[
  $$'delete', '{"queue": "q"}'$$, $$'purge'$$, $$'purge', '{"states": ["dead"]}'$$, $$'purge', '{"queue": "q", "states": ["running"]}'$$,
  $$'purge', '{"queue": "q", "states": ["succeeded"]}'$$, $$'purge', '{"queue": "q", "states": []}'$$,
  $$'archive', '{"queue": "q"}', '{"slow_start": true}'$$, $$'redrive', '{"queue": "q", "states": ["retrying"]}', '{"patch": {"a": 1}}'$$,
  $$'redrive', '{"queue": "q"}', '{"canary": 5}'$$
]) a (arguments)
cross join pg_temp.error_of(format('select rdq.start_run(%s)', a.arguments)) e;
select is(pg_temp.stored(), :'before', 'and changes nothing');

select r.run_id from rdq.start_run('purge', options => '{"request_id": "once"}', task_ids => :'ids') r \gset
select is(r.run_id, :'run_id', 'a repeated request is the same run') from rdq.start_run('purge', options => '{"request_id": "once"}', task_ids => :'ids') r;
select is(array_agg(e.code), '{RD011,RD011,RD011}', 'with another verb or other ids it is refused')
from (values ('cancel', :'ids'::uuid[]), ('purge', (:'ids'::uuid[])[2:]), ('purge', array_fill(pg_temp.id('w1'), '{7}'))) o (verb, ids)
cross join pg_temp.error_of(format($$select rdq.start_run(%L, options => '{"request_id": "once"}', task_ids => %L)$$, o.verb, o.ids)) e;
select is(array(select n.name from named n order by 1), '{r1,t1,w1}', 'the start does what the preview has said');
select is(pg_temp.fates(:'run_id'), 'gone done, gone done, gone done', 'and lists it');

select * from finish();
rollback;
