begin;
\ir ../../helpers/lanes.psql
select plan(9);

create function pg_temp.send(name text, give_up_at timestamptz default null) returns uuid
language sql as $$ select rdq.submit('q', 'h', name, dedupe_key => 'k', give_up_at => give_up_at) $$;

savepoint empty;
select count(pg_temp.send('late' || n, now() - interval '1 hour')) from generate_series(1, 70) n;
select is(pg_temp.send('new'), pg_temp.send('joins'), 'a submit finds the holder that can run among many that cannot');
select is(string_agg(convert_from(c.payload, 'UTF8'), ' '), 'new', 'and those do not delay it') from rdq.claim('{q}', 'w', 100) c;
select is(count(*), 70::bigint, 'the claim buries them') from rdq.dead d where d.reason = 'DEADLINE';

rollback to empty;
select pg_temp.send('spent'), pg_temp.start(), pg_temp.fail('spent', 'TRANSIENT'), rdq.alter_queue('q', '{"max_attempts": 1}');
select pg_temp.send('new');
update rdq.due set due_at = now();
select is(pg_temp.start(), 'new', 'a holder whose budget is spent is passed over too');
select is(pg_temp.dead(), 'spent EXHAUSTED', 'and buried by the claim');

rollback to empty;
select pg_temp.send('cancelled');
select c.task_id, c.claim_token from rdq.claim('{q}', 'w') c \gset
select rdq.cancel(:'task_id'), pg_temp.send('next');
select is(pg_temp.start(), '', 'a task waits for the handler of a cancelled one');
select is(string_agg(w.cause, ' '), 'key', 'and says so') from rdq.why_waiting(pg_temp.id('next')) w;
select rdq.complete(:'task_id', :'claim_token'), pg_temp.pass('1 second');
select is(pg_temp.start(), 'next', 'until that has ended');

select rdq.report(array[l.task_id], array[l.claim_token], array['{"type": "Slow", "still_running": true}'::jsonb]) from rdq.lease l;
update rdq.due set due_at = now();
select from rdq.alter_queue('q', '{"dedupe_while": "live"}');
select is(pg_temp.start(), 'next', 'under "live", a retry does not wait for its own handler that hangs');

select * from finish();
rollback;
