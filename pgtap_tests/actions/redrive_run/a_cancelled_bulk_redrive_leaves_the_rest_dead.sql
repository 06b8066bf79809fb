begin;
\ir ../../helpers/common.psql
select plan(9);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 10003);
select * from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 10000) \gset
select rdq.cancel_run(:'run_id', 'enough');

select is(array[s.state, s.done::text], '{CANCELLED,10000}', 'it says so') from rdq.run_status(:'run_id') s;
select ok(s.finished_at >= s.began_at, 'and when') from rdq.run_status(:'run_id') s;
select is(t.redriven, 0::bigint, 'a tick does not carry it on') from rdq.tick() t;
select is(count(*), 3::bigint, 'the rest stays dead') from rdq.dead_letters;
select is(count(*), 10000::bigint, 'what was sent goes on') from rdq.due;
select throws_ok(format('select rdq.%I(%L)', f.name, :'run_id'), 'RD004', null, f.name || ' is refused')
from (values ('pause_run'), ('resume_run'), ('cancel_run')) f (name);
select ok(e.message like '%CANCELLED%', 'the message names its state: ' || e.message)
from pg_temp.error_of(format('select rdq.resume_run(%L)', :'run_id')) e;

select * from finish();
rollback;
