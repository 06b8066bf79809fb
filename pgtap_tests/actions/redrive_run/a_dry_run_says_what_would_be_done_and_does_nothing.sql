begin;
\ir ../../helpers/common.psql
select plan(5);

select rdq.create_queue('q');
select rdq.create_queue('other');
select rdq.submit(q.name, h.name, 'x', error => '{"class": "PERMANENT"}')
from (values ('q'), ('other')) q (name)
cross join (values ('a'), ('a'), ('b')) h (name);
select pg_temp.stored() as before \gset

select results_eq(
  $$ select matched, states, left_out from rdq.preview_run('redrive', '{"queue": "q"}') $$,
  $$ values (3::bigint, '{"dead": 3}'::jsonb, '{}'::jsonb) $$,
  'a count');
select is(r.matched, 2::bigint, 'of what the filter means')
from rdq.preview_run('redrive', '{"queue": "q", "handler": "a"}', '{"spread": "1 hour", "reason": "r"}') r;
select throws_ok(
  $$ select * from rdq.preview_run('redrive') $$, 'RD002', null, 'it is as strict as the real one');
select is(pg_temp.stored(), :'before', 'nothing changed');

select is(array[r.matched, r.done], '{3,3}', 'the real one does exactly that')
from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": false}') r;

select * from finish();
rollback;
