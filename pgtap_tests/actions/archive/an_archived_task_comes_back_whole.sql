begin;
\ir ../../helpers/common.psql
\ir ../../helpers/deaths.psql
select plan(14);

select pg_temp.die('a', 1);
select rdq.start_run('redrive', '{"queue": "a"}', '{"slow_start": false}');
select rdq.fail(c.task_id, c.claim_token, 'E', error_class => 'PERMANENT') from rdq.claim('{a}', 'tester', code_version => 'v2') c;
select d.task_id as id, d.fingerprint as cause, d::text as ticket from rdq.dead d \gset
select rdq.note_cause('a', :'cause', 'ACKNOWLEDGED', note => 'asked the partner');
select rdq.envelope(:'id') as envelope \gset
select t::text as task from rdq.tasks t \gset
select n::text as note from rdq.cause_notes() n \gset

select rdq.archive(:'id', 'not now');
select is(count(*), 0::bigint, 'it leaves the list') from rdq.dlq_list();
select is(count(*), 0::bigint, 'the groups') from rdq.dlq_groups();
select is(row(s.dead, s.oldest_dead_age)::text, '(0,)', 'the counts') from rdq.queue_stats s where s.queue = 'a';
select is(r.matched, 0::bigint, 'bulk redrives') from rdq.start_run('redrive', '{"states": ["dead"]}', task_ids => array[:'id'::uuid]) r;
select is(p.done, 0::bigint, 'and bulk purges') from rdq.start_run('purge', '{"queue": "a"}') p;

select is(t::text, :'task', 'by its id it is the dead letter that it was') from rdq.tasks t;
select is(rdq.envelope(:'id') #- '{dead,archived_at}', :'envelope'::jsonb #- '{dead,archived_at}', 'with payload and history');
select isnt(rdq.envelope(:'id') #>> '{dead,archived_at}', null, 'and says since when it is archived');
select is(rdq.full_id(right(:'id', 10)), :'id', 'the end of its id finds it');

select rdq.restore(:'id', 'now');
select is(d::text, :'ticket', 'its ticket comes back as it was') from rdq.dead d;
select is(rdq.envelope(:'id'), :'envelope', 'so does all else');
select is(n::text, :'note', 'its cause has its note') from rdq.cause_notes() n;
select is(sum(c.deaths), 2::numeric, 'and a restore is no further death') from rdq.death_count c;
select is(
  array_agg(concat_ws(' ', a.action, a.queue, a.reason) order by a.at), '{"archive a not now","restore a now"}', 'both are audited')
from rdq.audit_log(task_id => :'id') a;

select * from finish();
rollback;
