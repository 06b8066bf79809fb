begin;
\ir ../../helpers/common.psql
select plan(5);

select rdq.create_queue('q', '{"max_attempts": 1, "ladder": [0]}');
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}');
select is(d.redrive_id, null, 'none before it was redriven') from rdq.dead_letters d;

select r.run_id as redrive from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') r \gset
select c.task_id, f.status from pg_temp.claim_one('q') c
cross join lateral rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') f;
select is(d.redrive_id, :'redrive'::uuid, 'the view names the redrive after which it died again') from rdq.dead_letters d;
select is(d.redrive_id, :'redrive'::uuid, 'and so does the function') from rdq.dlq_list('{"queue": "q"}') d;

select rdq.redrive(d.task_id) from rdq.dead_letters d;
select c.task_id, f.status from pg_temp.claim_one('q') c
cross join lateral rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') f;
select is(d.redrive_id, null, 'one that was redriven by itself has none') from rdq.dead_letters d;
select is(
  array_agg(a.attname::text order by a.attnum),
  (
    select (array_agg(c.name order by c.place))[p.pronargs + 1:] from pg_proc p
    cross join unnest(p.proargnames) with ordinality c (name, place)
    where p.oid = 'rdq.dlq_list'::regproc
    group by p.pronargs
  ),
  'the view and rdq.dlq_list have the same columns'
)
from pg_attribute a where a.attrelid = 'rdq.dead_letters'::regclass and a.attnum > 0;

select * from finish();
rollback;
