begin isolation level read committed;
select plan(12);
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql

select rdq.create_queue(q, '{"max_attempts": 30, "ladder": ["0 seconds"], "jitter": 0}') from unnest('{q,other}'::text[]) q;
select repeat(E'  File "shop.py", line 1, in é\n', 70) as stack \gset

create function pg_temp.dead(queue text, stack text) returns uuid
return rdq.submit(queue, 'h', 'x', error => jsonb_build_object('type', 'E', 'class', 'PERMANENT', 'stack', stack));

select rdq.submit('q', 'h', 'x') as task \gset
select format($$ select rdq.fail(task_id, claim_token, 'E', 'm', %L, error_class => 'TRANSIENT') from rdq.claim('{q}', 'w') $$, :'stack')
from generate_series(1, 30) \gexec
select is(count(*), 30::bigint, 'every attempt keeps its stack') from rdq.history(:'task') where stack = :'stack';
select is(d.fingerprint, rdq._single_fingerprint('h', 'E', 'm', :'stack', null), 'the fingerprint is that of the text') from rdq.dead d;
select pg_temp.dead('q', :'stack') as twin, pg_temp.dead('other', :'stack') as stranger \gset
select is(array_agg(s.queue order by s.queue), '{other,q}', 'each queue stores it once') from rdq.stack s;

select s.key from rdq.stack s where s.queue = 'q' \gset
select pg_temp.dead('q', :'key') as mimic \gset
select is(h.stack, :'key', 'a stack that looks like a key stays what it is') from rdq.history(:'mimic') h;
select rdq.purge(:'mimic');
select pg_temp.dead('other', 'short') as old \gset
select is(a.stack, 'short', 'a short stack is in its attempt') from rdq.attempt a where a.task_id = :'old';
update rdq.attempt set stack = :'stack' where task_id = :'old';
select is(h.stack, :'stack', 'as are all of an earlier version') from rdq.history(:'old') h;
update rdq.attempt set stack = :'key' where task_id = :'old';
select is(h.stack, :'key', 'no key reads the stack of another queue') from rdq.history(:'old') h;
select rdq.purge(:'old');

select rdq.purge(:'task');
select is(h.stack, :'stack', 'a purge leaves the stack to the other attempts') from rdq.history(:'twin') h;
select rdq.purge(:'twin');
select is(array_agg(s.queue), '{other}', 'and takes it with the last one') from rdq.stack s;
select rdq.alter_queue('other', '{"keep_dead": "1 day"}');
select pg_temp.pass('2 days');
select is(t.purged, 1::bigint, 'retention') from rdq.tick() t;
select is_empty('select from rdq.stack union all select from rdq.loose_stack', 'does too');

select rdq.submit('q', 'h', 'x') as lost \gset
select claim_token from rdq.claim('{q}', 'w') \gset
delete from rdq.task where id = :'lost';
select rdq.fail(:'lost', :'claim_token', 'E', 'm', :'stack');
select is_empty('select from rdq.stack', 'the failure of a task that was deleted by hand leaves none');

select * from finish();
rollback;
