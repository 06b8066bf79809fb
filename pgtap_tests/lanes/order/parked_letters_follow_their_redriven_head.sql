begin;
\ir ../../helpers/runs.psql
select plan(25);

-- Ticks and works for a while, and returns what has run.
create function pg_temp.go() returns text
language sql
return (
  select coalesce(string_agg(r.ran, ', '), '')
  from (
    select pg_temp.pass('10 seconds'), (select t.redriven from rdq.tick(1000 + n) t), nullif(pg_temp.drain(), '') as ran
    from generate_series(1, 6) n
  ) r
);

create function pg_temp.runs() returns text
language sql
return (select string_agg(concat_ws(' ', r.state, r.matched, r.succeeded), ', ') from rdq.runs r);

select rdq.alter_queue('q', '{"lane_order": "strict", "lane_on_dead": "park"}');
select pg_temp.put('a', 3), pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.start();
select jsonb_build_object('seen_at', clock_timestamp(), 'seen_count', 3) as seen, array[pg_temp.id('a1')] as head \gset
select pg_temp.put('a'), pg_temp.start();
savepoint parked;

select alike(p.warnings::text, '%1 has parked letters behind it%even if%on_dead event%', 'a preview tells of them')
from rdq.preview_run('redrive', task_ids => :'head') p;
select pg_temp.run('redrive', options => :'seen');
select is(pg_temp.go(), 'a1, a2, a3, a4', 'a letter that was parked after the preview follows');
select is(pg_temp.runs(), 'DONE 4 4', 'and the run counts it');

rollback to parked;
select pg_temp.run('redrive', options => :'seen'::jsonb || '{"per_second": 0.09}') as id \gset
select pg_temp.drain(), pg_temp.put('a'), pg_temp.start();
savepoint paced;
select is(pg_temp.go(), 'a2, a3, a4, a5', 'a task that comes during a paced run follows');
rollback to paced;
select rdq.cancel_run(:'id');
select is(pg_temp.go(), '', 'a cancel leaves them parked');

rollback to parked;
select rdq.redrive(pg_temp.id('a1'));
select is(pg_temp.go(), 'a1, a2, a3, a4', 'they follow a head that was redriven by its id');
select is(r.status || ' ' || r.redrive_count, 'SUCCEEDED 1', 'a script may come to one later') from rdq.redrive(pg_temp.id('a2')) r;
select throws_ok($$ select rdq.redrive(pg_temp.id('a2'), 'edited') $$, 'RD004', null, 'but not with an edit');
select throws_ok($$ select rdq.redrive(pg_temp.id('a1')) $$, 'RD004', null, 'and not to the head again');

rollback to parked;
select rdq.redrive(pg_temp.id('a2'));
select is(pg_temp.runs(), null, 'but no letter that has to wait itself');

rollback to parked;
select is(r.matched || ' ' || r.left_out, '4 {}', 'a run counts them with its own ids')
from rdq.start_run('redrive', task_ids => :'head') r;
select is(pg_temp.go(), 'a1, a2, a3, a4', 'and they follow');

rollback to parked;
select run_id as id from rdq.start_run('redrive', '{}', '{"request_id": "r"}', :'head') \gset
select is(run_id, :'id', 'a repeated request finds its run') from rdq.start_run('redrive', '{}', '{"request_id": "r"}', :'head');
select rdq.tick();
select pg_temp.fail(pg_temp.start(), 'PERMANENT'), pg_temp.go();
select is(pg_temp.dead(), 'a1 PERMANENT, a2 BEHIND, a3 BEHIND, a4 BEHIND', 'behind a head that dies again, they are parked again');

rollback to parked;
select pg_temp.put('a', 8), pg_temp.start(), pg_temp.run('redrive') as id \gset
select pg_temp.fail(pg_temp.start(), 'PERMANENT');
savepoint died;
select pg_temp.put('a'), pg_temp.go(), rdq.resume_run(:'id'), pg_temp.go();
select is(pg_temp.runs(), 'DONE 13 13', 'a resume takes along what was parked during the halt');
rollback to died;
select rdq.pause_run(:'id'), rdq.resume_run(:'id'), pg_temp.put('a'), pg_temp.start();
select is(pg_temp.go(), (select string_agg('a' || n, ', ') from generate_series(1, 13) n), 'a claim just after a resume parks nothing');
select is(pg_temp.runs(), 'DONE 12 12', 'and each counts once');

rollback to parked;
select pg_temp.run('redrive', '{"dead_reason": "PERMANENT"}', '{"to_handler": "other"}'), pg_temp.go();
select is(count(*), 3::bigint, 'they keep their handler') from rdq.tasks t where t.status = 'SUCCEEDED' and t.handler = 'h';

rollback to parked;
select rdq.redrive(pg_temp.id('a1'), to_handler => 'other');
select is(pg_temp.go(), 'a1', 'they wait for whoever changes a letter by its id');

rollback to parked;
select rdq.start_run('redrive', task_ids => :'head', payloads => array['{}'::jsonb]), pg_temp.go();
select is(pg_temp.dead(), 'a2 BEHIND, a3 BEHIND, a4 BEHIND', 'also in a run');

rollback to parked;
update rdq.task set payload = '{}' where id = any (:'head');
select pg_temp.run('redrive', '{"dead_reason": "PERMANENT"}', '{"patch": {"a": 1}}') as id \gset
select rdq.tick();
select is(r.reverted, 4::bigint, 'a revert takes them back, although they were not edited') from rdq.revert_run(:'id') r;
select is(pg_temp.go(), '', 'and they stay');

rollback to parked;
select rdq.redrive(pg_temp.id('a3'));
select rdq.cancel(pg_temp.id('a3'));
select rdq.redrive(pg_temp.id('a1'));
select is(pg_temp.go(), 'a1, a2', 'none passes a cancelled task');

rollback to parked;
select rdq.pause_run(r.run_id)
from rdq.start_run('purge', task_ids => array(select task_id from rdq.dead where reason = 'BEHIND'), max_tasks => 1) r;
select rdq.redrive(pg_temp.id('a1'));
select is(pg_temp.go(), 'a1', 'what a purge of ids has yet to delete stays');

rollback to parked;
select rdq.redrive(pg_temp.id('a1'), to_queue => 'r');
select is(pg_temp.go(), '', 'none overtakes a head that has left the lane');

select * from finish();
rollback;
