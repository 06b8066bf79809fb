begin;
\ir ../../helpers/common.psql
select plan(4);

select rdq.create_queue('q');
select rdq.submit('q', 'late', 'x', give_up_at => clock_timestamp() - interval '1 minute') from generate_series(1, 5);
select rdq.tick();
select * from rdq.redrive_where('q', canary => 3) \gset
select rdq.tick();
select is(array[s.state, s.skipped_why ->> 'no_span'], '{DONE,5}', 'with a canary they are skipped, too')
from rdq.redrive_status(:'redrive_id') s;
select rdq.submit('q', 'other', 'x', error => '{"class": "PERMANENT"}') from generate_series(1, 2);
select * from rdq.redrive_where('q', canary => 1) \gset
select is(array[:'state', :'sent'], '{RUNNING,1}', 'the canary is of the cause that can be sent');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester') c;
select is(t.redriven, 1::bigint, 'then the rest is') from rdq.tick() t;
select is(array[s.state, s.sent::text, s.skipped_why ->> 'no_span'], '{DONE,2,5}', 'and what cannot is counted')
from rdq.redrive_status(:'redrive_id') s;

select * from finish();
rollback;
