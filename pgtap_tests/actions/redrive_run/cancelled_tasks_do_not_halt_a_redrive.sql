begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
\ir ../../helpers/attempts.psql
select plan(4);

select rdq.create_queue('q');
select pg_temp.write_dead('q', 60);
select * from rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 3, "slow_start": false}') \gset
select is(c.done, 20::bigint, 'many are cancelled') from rdq.start_run('cancel', task_ids => array(select task_id from rdq.due limit 20)) c;
select rdq.tick();
select is(concat_ws(' ', s.state, s.died, s.cancelled, s.undecided), 'RUNNING 0 20 ' || s.done - 20, 'it goes on')
from rdq.run_status(:'run_id') s;
select rdq.cancel_run(:'run_id');
select rdq.start_run('cancel', '{"queue": "q"}');
select rdq.tick();
select is(s.undecided, 0::bigint, 'all that was sent is counted') from rdq.run_status(:'run_id') s;
select ok(r.settled_at is not null, 'so it is settled') from rdq.run r where r.verb = 'redrive';

select * from finish();
rollback;
