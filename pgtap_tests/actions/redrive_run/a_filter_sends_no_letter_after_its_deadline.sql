begin;
\ir ../../helpers/runs.psql
select plan(22);

savepoint empty;
select rdq.submit('q', 'h', 'e1', give_up_at => now() + '12 hours'), pg_temp.put('_');
select pg_temp.fail(pg_temp.start(), 'PERMANENT');
savepoint in_time;
select pg_temp.pass('3 days');
savepoint late;

create temporary table preview as select * from rdq.preview_run('redrive', '{"queue": "q"}');
select is(concat_ws(' ', matched, left_out, groups #> '{0,count}'), '1 {"expired": 1} 1', 'a preview counts it') from preview;
select matches(warnings[1], '^1 is left out, because its deadline .* option expired', 'says how to send it') from preview;
select matches(warnings[2], '^1 failed as PERMANENT', 'and leaves it out of its other warnings') from preview;
select ok(bool_or(a.reason ~ 'the option expired'), 'so does the advice of its cause')
from rdq.causes('{"queue": "q"}') c, rdq.cause_advice('q', c.fingerprints) a;
select is(left_out, '{"expired": 1}', 'a run counts it') from rdq.start_run('redrive', '{"queue": "q"}');
select is(pg_temp.start(), '_2', 'and sends the other');
rollback to late;
select pg_temp.run('redrive', options => '{"expired": true}') as run \gset
select is(pg_temp.start(), '_2 e1', 'the option sends it');
select ok(options @> '{"expired": true}' and not filter ? 'expired', 'and is shown as one') from rdq.run_status(:'run');
rollback to late;
select rdq.start_run('redrive', task_ids => array[pg_temp.id('e1')]);
select is(pg_temp.start(), 'e1', 'so does its id');
rollback to late;
select rdq.archive(pg_temp.id('e1'));
select is(left_out, '{"expired": 1}', 'in the archive') from rdq.start_run('redrive', '{"queue": "q", "states": "archived"}');
select is(done, 1::bigint, 'other verbs take it') from rdq.start_run('restore', '{"queue": "q"}');

rollback to in_time;
select rdq.pause_queue('q'), pg_temp.run('redrive') as run \gset
select pg_temp.pass('3 days'), rdq.resume_queue('q'), pg_temp.ticked(:'run');
select is(skipped_why, '{"expired": 1}', 'a deadline may pass during the run') from rdq.run_status(:'run');

rollback to in_time;
select rdq.submit('r', 'h', 'r' || n, give_up_at => now() + '12 hours') from generate_series(1, 10) n;
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT'), pg_temp.run('redrive', '{"queue": "r"}') as run \gset
select pg_temp.fail(pg_temp.start(queue => 'r'), 'PERMANENT');
select matches(pg_temp.ticked(:'run'), '^HALTED', 'or while it has halted');
select pg_temp.pass('3 days'), rdq.resume_run(:'run'), pg_temp.ticked(:'run');
select is(pg_temp.start(queue => 'r'), '', 'and a resume does not send such letters again');

rollback to empty;
select rdq.submit('q', 'h', 'c1', error => jsonb_build_object(
  'class', 'PERMANENT', 'gave_up', '{"type": "E", "class": "TRANSIENT", "expires": "2020-01-01T00:00:00Z"}'::jsonb
));
select is(left_out, '{"expired": 1}', 'an expiry of Celery is a deadline') from rdq.start_run('redrive', '{"queue": "q"}');

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}'), pg_temp.put('a', 2);
select rdq.submit('q', 'h', 'a3', lane => 'a', give_up_at => now() + '12 hours'), pg_temp.put('a');
select rdq.submit('q', 'h', 'b1', lane => 'b', give_up_at => now() + '12 hours');
select pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start(), pg_temp.put('b'), pg_temp.pass('3 days');
savepoint parked;
create temporary table preview as select * from rdq.preview_run('redrive', '{"dead_reason": "PERMANENT"}');
select matches(warnings[2], '^1 parked letter will not follow', 'a preview knows of parked letters') from preview;
select matches(warnings[3], '^2 strict lanes stay blocked .*: "a", "b"$', 'and names the lanes') from preview;
select ok(bool_or(advice ~ 'redrive it by its id'), 'rdq.why knows that a filter would not do')
from rdq.why(pg_temp.id('b2'));
select rdq.redrive(pg_temp.id('a1'));
select rdq.tick();
select is(pg_temp.drain(), 'a1, a2', 'parked letters follow up to the first that has expired');
select ok(bool_or(advice ~ 'its deadline has passed'), 'the doctor knows it too') from rdq.doctor();
rollback to parked;
select pg_temp.worked(pg_temp.run('redrive', '{"dead_reason": "PERMANENT"}', '{"expired": true}'), 6);
select is(pg_temp.dead(), '', 'with the option they all do');
select is_empty('select from rdq.due', 'and the lanes go on');

select * from finish();
rollback;
