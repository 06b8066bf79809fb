begin;
\ir ../../helpers/runs.psql
select plan(24);

create function pg_temp.started(verb text, filter jsonb default '{"queue": "q"}', options jsonb default '{}') returns text
language sql
return (select concat_ws(' ', r.state, r.matched, r.done, r.left_out) from rdq.start_run(verb, filter, options) r);

select pg_temp.bury('good', 30), pg_temp.bury('junk', 5);
select clock_timestamp() as before \gset
select pg_temp.run('redrive', '{"queue": "q", "lane": "good"}') as redrive \gset
select array(select d.task_id from rdq.dead d) as dead \gset
savepoint redriving;

select * from rdq.preview_run('purge', '{"queue": "q"}') \gset
select is(concat_ws(' ', :'matched', :'states', :'left_out'), '5 {"dead": 5} {"redriving": 20}', 'the preview counts them');
select is(:'groups'::jsonb #> '{0,count}', '5', 'and its groups lack them');
select is(:'warnings'::text[], array['20 more are left out, because an unfinished redrive has yet to send them; '
  'to take them too, cancel that redrive, or give their ids'], 'it says why');
select is(pg_temp.started('purge', options => jsonb_build_object('seen_at', :'seen_at', 'seen_count', :matched)),
  'DONE 5 5 {"redriving": 20}', 'the start agrees with it');
select is(pg_temp.worked(:'redrive', 3), 'DONE 30', 'and the redrive sends all');
rollback to redriving;

select is(p.matched || ' ' || p.left_out::text, '5 {"redriving": 20}', 'the preview of an archive counts them too')
from rdq.preview_run('archive', '{"queue": "q"}') p;
select is(pg_temp.started('archive'), 'DONE 5 5 {"redriving": 20}', 'and the archive leaves them');
rollback to redriving;
select is(pg_temp.started('purge', '{"since": "-infinity"}'), 'DONE 5 5 {"redriving": 20}', 'so does a purge of all queues');
rollback to redriving;
select rdq.pause_run(:'redrive');
select is(pg_temp.started('purge'), 'DONE 5 5 {"redriving": 20}', 'a paused redrive keeps its letters');
rollback to redriving;

select throws_like(format($$select pg_temp.run('purge', options => '{"seen_at": "%s"}')$$, :'before'),
  'since you looked, % has started a redrive that takes 20 of these%', 'a preview from before the redrive is outdated');
select rdq.cancel_run(:'redrive');
select throws_ok($$select pg_temp.run('purge', options => '{"seen_count": 5}')$$, 'RD004', null, 'so is one from before its end');
select is(pg_temp.started('purge'), 'DONE 25 25 {}', 'a cancelled redrive keeps nothing');
rollback to redriving;

select is(r.done, 25::bigint, 'a list of ids takes them') from rdq.start_run('purge', task_ids => :'dead') r;
rollback to redriving;
select is(pg_temp.started('archive', jsonb_build_object('task_ids', :'dead'::uuid[])), 'DONE 25 25 {}', 'also in the filter');
rollback to redriving;
select is(count(rdq.purge(d.id)), 25::bigint, 'and so does the call for one task') from unnest(:'dead'::uuid[]) d (id);
rollback to redriving;

select pg_temp.fail(pg_temp.start(), 'PERMANENT');
select is(pg_temp.ticked(:'redrive'), 'HALTED too_many_failing 10', 'the first ten die again');
select is(pg_temp.started('purge'), 'DONE 5 5 {"redriving": 30}', 'they stay, because a resume sends them again');
select rdq.resume_run(:'redrive'), pg_temp.ticked(:'redrive'), pg_temp.worked(:'redrive', 5);
select is(s.succeeded, 30::bigint, 'and it does') from rdq.run_status(:'redrive') s;
rollback to redriving;

select pg_temp.bury('paced', 3, 'r');
select pg_temp.run('redrive', '{"queue": "r"}', '{"slow_start": false, "per_second": 0.001}');
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select is(pg_temp.started('purge', '{"queue": "r"}'), 'DONE 1 1 {"redriving": 2}', 'without slow start nothing is sent again');
rollback to redriving;

select rdq.cancel_run(:'redrive'), pg_temp.run('archive');
select pg_temp.run('redrive', '{"queue": "q", "lane": "good", "states": ["archived"]}');
select is(pg_temp.started('purge', '{"queue": "q", "states": ["archived"]}'), 'DONE 5 5 {"redriving": 10}',
  'archived letters are kept for their redrive too');
rollback to redriving;

select rdq.cancel_run(:'redrive');
select pg_temp.run('redrive', '{"queue": "q", "lane": "good"}', '{"to_queue": "r"}');
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select is(pg_temp.started('purge', '{"queue": "r"}'), 'DONE 0 0 {"redriving": 10}', 'and those that died again in its target');
rollback to redriving;

select rdq.alter_queue('r', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a b c d e f g h i j k l other', 3, 'r');
select pg_temp.report('other1', '{"type": "Other", "class": "PERMANENT"}') from pg_temp.start(queue => 'r');
select pg_temp.fail('a1 b1 c1 d1 e1 f1 g1 h1 i1 j1 k1 l1', 'PERMANENT'), pg_temp.start(queue => 'r');
select rdq.pause_queue('r');
select pg_temp.run('redrive', jsonb_build_object('task_ids', array(
  select d.task_id from rdq.dead d where d.queue = 'r' and d.reason = 'PERMANENT' and d.error_type is distinct from 'Other'
))) as heads \gset
select alike(p.warnings[2], 'a strict lane waits for 3 of them%', 'the warning about lanes counts only what is taken')
from rdq.preview_run('purge', '{"queue": "r"}') p;
select is(pg_temp.started('purge', '{"queue": "r"}'), 'DONE 3 3 {"redriving": 36}', 'parked letters stay with their heads');
select rdq.resume_queue('r'), pg_temp.worked(:'heads', 12, 'r');
select is(s.succeeded, 36::bigint, 'and follow them') from rdq.run_status(:'heads') s;

select * from finish();
rollback;
