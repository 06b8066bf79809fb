begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
\ir ../../helpers/tenants.psql
select plan(19);

select rdq.submit('q', 'sync', 'x', error => '{"type": "Bug", "class": "PERMANENT"}'), rdq.submit('q', 'sync', 'x', error => '{"type": "Bug"}');
select pg_temp.outage(1, 8, 'PERMANENT'), pg_temp.outage(7, 10, 'TRANSIENT'), pg_temp.outage(1, 1, 'PERMANENT', 'r');
select rdq.cancel(f.task_id) from rdq.failures f where f.lane = 'shopba';
create temporary table chosen as select pg_temp.largest() as filter;

select is((select count(*) from rdq.dlq_list(c.filter)), 8::bigint, 'a list has its dead letters, and no cancelled task') from chosen c;
select is((select count(*) from rdq.retry_list(c.filter)), 3::bigint, 'and its retrying tasks') from chosen c;
select is(p.matched || ' ' || jsonb_array_length(p.groups), '11 9', 'a preview shows every message')
from chosen c, rdq.preview_run('redrive', c.filter) p;
select is((select count(*) from rdq.dlq_list(jsonb_build_object('queue', 'q', f.key, d.fingerprint))), 1::bigint,
  'one of its fingerprints selects only itself, as ' || f.key)
from unnest('{fingerprint,cause}'::text[]) f (key), rdq.failures d
where d.queue = 'q' and d.lane = 'shopb';
select is((select count(*) from rdq.dlq_list(jsonb_build_object('queue', 'q', 'cause', c.cause))), 1::bigint, 'a cause need not be folded')
from rdq.causes c
where c.error_type = 'Bug';
select is_empty($$ select from rdq.dlq_list('{"queue": "q", "cause": "0123456789abcdef"}') $$, 'an unknown cause selects nothing');
select is((pg_temp.error_of(format($$select rdq.start_run('purge', %L)$$, f.filter))).code, 'RD002', f.filter || ' is refused')
from (
  values ('{"cause": "0123456789abcdef"}'), ('{"queue": "q", "cause": "0123"}'), ('{"queue": "q", "fingerprints": []}'),
    ('{"queue": "q", "fingerprints": [null]}'), ('{"queue": "q", "fingerprints": "0123456789abcdef"}')
) f (filter);

select is(a.matched, 8::bigint, 'an archive takes its dead letters') from chosen c, rdq.preview_run('archive', c.filter) a;
select is(p.matched, 8::bigint, 'and so does a purge') from chosen c, rdq.preview_run('purge', c.filter) p;
select is(r.done, 3::bigint, 'a redrive takes its retrying tasks')
from chosen c, rdq.start_run('redrive', c.filter || '{"states": ["retrying"]}', '{"slow_start": false}') r;

select rdq.cancel(f.task_id) from rdq.failures f where f.status = 'PENDING';
create temporary table run as
select r.* from chosen c, rdq.start_run('redrive', c.filter, '{"slow_start": false, "request_id": "once"}', max_tasks => 5) r;
select pg_temp.drain();
select is((select count(*) from rdq.causes where cause = c.filter ->> 'cause'), 0::bigint, 'the first step leaves too few to be folded')
from chosen c;
select is(r.run_id, (select run_id from run), 'the same request still finds its redrive')
from chosen c, rdq.start_run('redrive', c.filter, '{"slow_start": false, "request_id": "once"}', max_tasks => 5) r;
select rdq.tick(), rdq.tick();
select is(pg_temp.causes('{"queue": "q"}'), 'Bug 0+1', 'and the redrive sends the rest');
select is(rdq.cause_name(r.filter), 'Refused in sync', 'it keeps a name') from rdq.runs r join run using (run_id);

select * from finish();
rollback;
