begin;
\ir ../../helpers/common.psql
select plan(12);

select rdq.create_queue('q'), pg_temp.write_dead('q', 1010);
select is(p::text, '(,DRY_RUN,1010,0,{})', 'a dry run counts') from rdq.start_purge('q', dry_run => true) p;
select is(p.groups #>> '{0,count}', '1010', 'by cause too') from rdq.dlq_purge('{"queue": "q"}', '{"dry_run": true}') p;
select throws_ok($$ select rdq.start_purge('q', expected => 1011) $$, 'RD004', null, 'another number than expected is refused');
select throws_like(format($$ select rdq.%s('{"queue": "q", "where": "curency=(absent)"}') $$, f.name), '%no task has the field%', f.name)
from unnest('{dlq_purge,dlq_purge_batch}'::text[]) f (name);

select * from rdq.start_purge('q', expected => 1010, reason => 'old') \gset
select is(array[:'state', :'matched', :'purged'], '{RUNNING,1010,1000}', 'the call deletes the first batch');
select rdq.cancel_purge(:'purge_id', 'enough');
select redrive_id from rdq.redrive_where('q', 'none') \gset
select is((p.purge_id, p.state, p.filter, p.matched, p.purged, p.reason)::text,
  (:'purge_id', 'CANCELLED', '{"queue": "q"}', 1010, 1000, 'old')::text, 'the view has the purge, and no other run')
from rdq.purges p;
select is(a.reason, 'enough', 'the cancel has its reason') from rdq.audit_log(action => 'cancel_purge') a;
select throws_ok(format('select rdq.cancel_purge(%L)', :'redrive_id'), 'RD003', null, 'a redrive is no purge');

select is(p::text, '(0,0)', 'a batch spares what died later')
from rdq.dlq_purge_batch('{"queue": "q"}', jsonb_build_object('seen_at', now())) p;
select throws_ok($$ select rdq.dlq_purge_batch('{"queue": "q"}', '{"seen_count": 9}') $$, 'RD004', null,
  'and takes no more than was shown');
select is(p::text, '(4,6)', 'or asked for') from rdq.dlq_purge_batch('{"queue": "q"}', '{"max_tasks": 4}') p;

select * from finish();
rollback;
