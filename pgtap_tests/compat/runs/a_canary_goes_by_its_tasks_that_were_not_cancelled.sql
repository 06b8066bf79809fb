begin;
\ir ../../helpers/common.psql
select plan(4);

select rdq.create_queue('q'), pg_temp.write_dead('q', 30);
select * from rdq.redrive_where('q', canary => 2, dead_reason => 'PERMANENT') \gset
select rdq.cancel((select task_id from rdq.due limit 1));
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester') c;
select rdq.tick();
select is(concat_ws(' ', s.state, s.canary_out, s.succeeded, s.cancelled), 'DONE f 1 1', 'a success is enough')
from rdq.redrive_status(:'redrive_id') s;
select rdq.create_queue('p');
select pg_temp.write_dead('p', 5);
select * from rdq.redrive_where('p', canary => 2) \gset
select is(c.cancelled, 2::bigint, 'the whole canary') from rdq.cancel_where('p') c;
select rdq.tick();
select is(s.state || ': ' || s.state_reason, 'HALTED: all 2 canary tasks were cancelled', 'it halts')
from rdq.redrive_status(:'redrive_id') s;
select is(s.sent, 2::bigint, 'the rest stays') from rdq.redrive_status(:'redrive_id') s;

select * from finish();
rollback;
