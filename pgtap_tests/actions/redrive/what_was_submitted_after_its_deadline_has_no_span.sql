begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(17);

select rdq.create_queue('q', '{"give_up_after": "1 hour"}');
select rdq.submit('q', 'h', 'x', give_up_at => clock_timestamp() - interval '1 minute') as late \gset
select rdq.tick();
select is(t.dead_reason, 'DEADLINE', 'it never ran') from rdq.tasks t where t.task_id = :'late';
select throws_like(format('select rdq.redrive(%L)', :'late'),
  '%was submitted after its own deadline%so a new one cannot be derived', 'it has no span');
select is(e.code || ' ' || e.hint, 'RD002 Give the new deadline in give_up_at.', 'and asks for a deadline')
from pg_temp.error_of(format('select rdq.redrive(%L)', :'late')) e;
select is(pg_temp.status_of(:'late'), 'DEAD', 'it stays dead');

-- In bulk it is skipped, counted and warned of.
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}') as other \gset
select ok('1 was submitted after its own deadline: it will be skipped; redrive it with rdq.redrive and a give_up_at' = any (r.warnings),
  'a dry run warns')
from rdq.preview_run('redrive', '{"queue": "q"}') r;
select rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}');
select is(array[r.matched, r.done, r.skipped], '{2,1,1}', 'it is skipped') from rdq.runs r;
select is(r.state || ' ' || r.skipped_why::text, 'DONE {"no_span": 1}', 'and counted')
from rdq.runs l, rdq.run_status(l.run_id) r;
select is(a.after -> 'task_ids' ->> 0, :'late', 'the audit names it') from rdq.audit_log a where a.action = 'skip_redrive';
select is(pg_temp.status_of(:'late'), 'DEAD', 'it stays dead again');
select rdq.redrive(:'late', give_up_at => clock_timestamp() + interval '1 hour');
select is(pg_temp.status_of(:'late'), 'PENDING', 'with a deadline it goes back');
select rdq.cancel(:'late');
select rdq.cancel(:'other');

-- A span counts from the first start that was asked for, not from the submit.
select rdq.submit('q', 'h', 'x', run_at => clock_timestamp() + interval '10 days') as planned \gset
select pg_temp.pass('20 days');
select rdq.tick();
select is(t.dead_reason, 'DEADLINE', 'ten days later its hour is over') from rdq.tasks t where t.task_id = :'planned';
select rdq.redrive(:'planned');
select is(round(extract(epoch from t.give_up_at - clock_timestamp()) / 60)::integer, 60, 'it has that hour again, and not ten days')
from rdq.tasks t
where t.task_id = :'planned';
select rdq.cancel(:'planned');
select rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}', '{"slow_start": false, "expired": true}');
select is(round(extract(epoch from t.give_up_at - clock_timestamp()) / 60)::integer, 60, 'in bulk too')
from rdq.tasks t
where t.task_id = :'planned';

-- The first ten are chosen among what can be sent; where there is none, that is no reason to halt.
select rdq.start_run('cancel', '{"queue": "q"}');
select rdq.start_run('purge', '{"queue": "q"}');
select rdq.submit('q', 'late', 'x', give_up_at => clock_timestamp() - interval '1 minute') from generate_series(1, 5);
select rdq.tick();
select * from rdq.start_run('redrive', '{"queue": "q"}') \gset
select rdq.tick();
select is(array[s.state, s.skipped_why ->> 'no_span'], '{DONE,5}', 'with slow start they are skipped, too')
from rdq.run_status(:'run_id') s;
select rdq.submit('q', 'other', 'x', error => '{"class": "PERMANENT"}') from generate_series(1, 11);
select * from rdq.start_run('redrive', '{"queue": "q"}') \gset
select is(array[:'state', :'done'], '{RUNNING,10}', 'the first ten are of the cause that can be sent');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'tester', 10) c;
select is(t.redriven, 1::bigint, 'then the rest is') from rdq.tick() t;
select is(array[s.state, s.done::text, s.skipped_why ->> 'no_span'], '{DONE,11,5}', 'and what cannot is counted')
from rdq.run_status(:'run_id') s;

select * from finish();
rollback;
