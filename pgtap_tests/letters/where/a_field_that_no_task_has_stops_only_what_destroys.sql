begin;
\ir ../../helpers/common.psql
\ir ../../helpers/orders.psql
select no_plan();

select rdq.create_queue('q');
select pg_temp.refuse('{"currency": "NOK", "address": {}, "items": [{"sku": "a"}]}') from generate_series(1, 3);

create function pg_temp.lacking(field text) returns jsonb
language sql
return jsonb_build_object('queue', 'q', 'where', field || '=(absent)');

select is((select count(*) from rdq.dlq_list(pg_temp.lacking(f.name))), 3::bigint, 'all lack ' || f.name)
from unnest('{country,address.zip,customer.email,items[*].unit,headers.tenant}'::text[]) f (name);
select is((select sum(c.dead) from rdq.causes(pg_temp.lacking('country')) c), 3::numeric, 'they are counted');
select alike(p.matched || p.warnings::text, '3%no task has the field country%', 'the preview warns: ' || v.verb)
from unnest('{redrive,archive}'::text[]) v (verb), rdq.preview_run(v.verb, pg_temp.lacking('country')) p;

select throws_like(format('select rdq.' || c.call, pg_temp.lacking(f.name)), '%no task has the field%', c.call || ' ' || f.name)
from unnest(array[
  $$start_run('purge', %L)$$, $$preview_run('purge', %L)$$, $$start_run('cancel', %L)$$,
  $$start_run('redrive', %L, '{"patch": {"currency": "SEK"}}')$$
]) c (call), unnest('{Currency,headers.currency,rare=1 and curency}'::text[]) f (name);

select is(r.matched, 3::bigint, 'the patch that adds the field takes them all')
from rdq.start_run('redrive', pg_temp.lacking('address.zip'), '{"patch": {"address": {"zip": "0150"}}}') r;
select is(count(*), 3::bigint, 'and adds it') from rdq.payloads p where p.payload #>> '{address,zip}' = '0150';

select * from finish();
rollback;
