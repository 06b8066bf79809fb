begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/retrying.psql
\ir ../../helpers/tenants.psql
select plan(13);

select pg_temp.outage(1, 7, 'PERMANENT'), pg_temp.outage(8, 8, 'TRANSIENT');
select pg_temp.largest() as filter, pg_temp.largest() ->> 'cause' as name \gset
create function pg_temp.die(handler text, message text) returns uuid
language sql
return rdq.submit('q', handler, 'x', error => jsonb_build_object('type', 'Refused', 'class', 'PERMANENT', 'message', message));
select pg_temp.die('other', 'sync tenant acme: connection refused'), pg_temp.die('sync', 'sync tenant acme: connection reset'),
  pg_temp.die('sync', 'sync tenant acme was deleted: connection refused'), pg_temp.die('sync', 'sync tenant acme: proxy connection refused');
-- Dead, retrying and archived.
create function pg_temp.selected(filter jsonb) returns text
language sql
return concat_ws(' ',
  (select count(*) from rdq.dlq_list(filter)), (select count(*) from rdq.retry_list(filter)), (select count(*) from rdq.archived_letters(filter))
);

select rdq.archive(d.task_id) from rdq.dead_letters d where d.lane = 'shopb';
select is(pg_temp.selected(:'filter'), '6 1 1', 'a tenant that is archived stays a member');
select rdq.purge(d.task_id) from rdq.dead_letters d where d.lane in ('shopc', 'shopx', 'shopy');
select is_empty(format('select from rdq.causes where cause = %L', :'name'), 'lists do not fold the four that are left');
select is(pg_temp.selected(:'filter'), '3 1 1', 'but the name selects them');
select rdq.purge(d.task_id) from rdq.dead_letters d where d.lane = 'shopf';
select is(pg_temp.selected(:'filter'), '2 1 1', 'also when they are fewer than five in all, and nothing that only looks like them');
select is(array(select concat_ws(' ', c.cause, c.dead, c.failing) from rdq.causes(:'filter') c), array[:'name' || ' 2 1'], 'they are one row');
select is(cardinality(f.fingerprints), 4, 'and are found') from rdq.find_cause('q', :'name') f;
select rdq.archive(d.task_id) from rdq.dlq_list(:'filter') d;
select rdq.cancel(r.task_id) from rdq.retry_list(:'filter') r;
select is(r.done, 3::bigint, 'an archived cause is restored by its name') from rdq.start_run('restore', :'filter') r;
select rdq.purge(d.task_id) from rdq.dead_letters d where d.lane in ('shopb', 'shopg');
select is(pg_temp.selected(:'filter'), '1 0 0', 'the last tenant keeps it');

select rdq.purge(d.task_id) from rdq.dead_letters d;
select pg_temp.die('sync', format('user %s of workspace %s has left', u.name, w.name))
from unnest('{anna,bert,carl,dora,emil}'::text[]) u (name), unnest('{red,green,blue,pink,grey}'::text[]) w (name);
select pg_temp.largest() as filter \gset
select is(pg_temp.selected(:'filter'), '25 0 0', 'a cause may have two names in it');
select rdq.purge(d.task_id) from rdq.dead_letters d where d.message not like 'user anna % gre%';
select is(pg_temp.selected(:'filter'), '2 0 0', 'and is selected to the last too');

select throws_ok(format($$select rdq.%s('redrive', '{"queue": "q", "cause": "0123456789abcdef"}')$$, f.name), 'RD003', null,
  f.name || ' refuses a name that it does not know')
from unnest('{preview_run,start_run}'::text[]) f (name);
select d.fingerprint, rdq.purge(d.task_id) from rdq.dead_letters d limit 1 \gset
select is(r.matched, 0::bigint, 'but not a fingerprint whose letters are gone')
from rdq.start_run('redrive', jsonb_build_object('queue', 'q', 'cause', :'fingerprint')) r;

select * from finish();
rollback;
