begin;
select plan(10);
\ir ../../helpers/common.psql

select rdq.create_queue('q', '{"max_attempts": 1}');
select rdq.submit('q', 'h', 'x') from generate_series(1, 6);
select array_agg(task_id) as ids, array_agg(claim_token) as tokens from rdq.claim('{q}', 'tester', 6) \gset

select throws_ok(
  format($$ select rdq.report(%L, %L, array['null', '{}', '2', %L, '{}', '{}']::jsonb[]) $$, :'ids', :'tokens', w.number),
  'RD002', 'failures[4] is not an object: number', 'a number is refused that names ' || w.what
)
from (values
  ('1', 'a success'), ('3', 'a number'), ('4', 'itself'), ('5', 'a later failure'), ('0', 'nothing'), ('1e30', 'what no array has'),
  ('2.4', 'a fraction')
) w (number, what);

select is(array_agg(r.status), '{DEAD,SUCCEEDED,DEAD,DEAD,DEAD,DEAD}', 'a repeated failure is a failure')
from rdq.report(:'ids', :'tokens', array[
  E'{"type": "A", "stack": "  File \\"a.py\\""}', null, E'{"type": "A", "stack": "  File \\"b.py\\""}', '1', '3', '{"type": "B"}'
]::jsonb[]) r;
select is(
  array_agg(concat(h.error_type, substr(h.stack, 9, 1)) order by t.place), '{Aa,"",Ab,Aa,Ab,B}', 'with the texts of the one it names'
)
from unnest(:'ids'::uuid[]) with ordinality t (id, place), rdq.history(t.id) h;
select is(count(*), 5::bigint, 'and each dead letter of the batch has the fingerprint of its own failure')
from rdq.dead d, rdq.history(d.task_id) h
where d.fingerprint = rdq._single_fingerprint('h', h.error_type, h.message, h.stack, null);

select * from finish();
rollback;
