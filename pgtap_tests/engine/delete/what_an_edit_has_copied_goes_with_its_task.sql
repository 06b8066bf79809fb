begin isolation level read committed;
select plan(11);
select rdq.create_queue('q');

create function pg_temp.refuse() returns void
language sql
as $$
  select rdq.fail(c.task_id, c.claim_token, 'Rejected', 'no', error_class => 'PERMANENT') from rdq.claim('{q}', 'w', 100) c
$$;
create function pg_temp.copies(task uuid) returns bigint
language sql
as $$
  select count(*) from rdq.audit a, unnest(array[a.before, a.after]) v
  where a.task_id = task and num_nonnulls(v ->> 'payload', v ->> 'headers') > 0
$$;

select
  rdq.submit('q', 'h', '{"card": 1}'::json) as purged, rdq.submit('q', 'h', '{"card": 2}'::json) as other,
  rdq.submit('q', 'h', '{"card": 3}'::json, headers => '{"to": "kim"}') as retained,
  rdq.submit('q', 'h', '{"card": 4}'::json) as lost
\gset
select pg_temp.refuse();
select rdq.redrive(:'other', patch => '{"a": 1}'), rdq.redrive(:'lost', patch => '{"a": 1}');
select run_id from rdq.start_run(
  'redrive', task_ids => array[:'purged']::uuid[], options => '{"patch": {"cc": "kim"}, "reason": "ticket 7"}'
) \gset
select pg_temp.refuse();
select rdq.redrive(:'retained', headers => '{"to": "lee"}');
select rdq.complete(c.task_id, c.claim_token) from rdq.claim('{q}', 'w') c;
select rdq.tick();
select is(pg_temp.copies(:'purged') + pg_temp.copies(:'retained'), 4::bigint, 'the audit has the values of edits');

select rdq.purge(:'purged');
select is(pg_temp.copies(:'purged'), 0::bigint, 'a purge takes them');
select is(r.patch, null, 'and the patch of the redrive') from rdq.run r where r.run_id = :'run_id';
select is(a.reason, 'ticket 7', 'the reason stays') from rdq.audit_log a where a.task_id = :'purged' and a.action = 'redrive';
select is(pg_temp.copies(:'other'), 2::bigint, 'and so does the edit of another task');

select rdq.alter_queue('q', '{"keep_succeeded": 0}');
select rdq.tick();
select is(pg_temp.copies(:'retained'), 0::bigint, 'retention takes them, also if only headers were edited');
select throws_ok($$ update rdq.audit set reason = null $$, 'RD007', null, 'the audit is append only afterwards');

delete from rdq.task t where t.id = :'lost';
select is(a.before, '{"payload": null, "erased": true}', 'what is left of a task that is gone cannot be read')
from rdq.audit_log a where a.task_id = :'lost';
select is(a.after, '{"payload": null, "erased": true}', 'nor its new payload') from rdq.audit_log a where a.task_id = :'lost';
select isnt(a.before ->> 'payload', null, 'unlike that of one that exists') from rdq.audit_log a where a.task_id = :'other';
select rdq._forget_edits(array[:'lost']::uuid[]);
select is(pg_temp.copies(:'lost'), 0::bigint, 'and the owner can remove it');

select * from finish();
rollback;
