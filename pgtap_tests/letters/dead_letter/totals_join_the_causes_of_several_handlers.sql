begin;
select plan(7);

select rdq.create_queue('q');
select rdq.submit('q', h.name, 'x') from unnest('{charge,charge,refund}'::text[]) h (name);
select rdq.fail(c.task_id, c.claim_token, 'Timeout', error_class => 'PERMANENT') from rdq.claim('{q}', 'r', 3, code_version => 'v1') c;
select rdq.cancel(rdq.submit('q', 'charge', 'x'));

select is(array_agg(concat_ws(' ', coalesce(t.name, 'none'), t.count, t.share::numeric, t.causes, t.handlers)), e.totals, 'by ' || e.group_by)
from (
  values
    ('error_type', array['Timeout 3 0.75 2 {charge,refund}', 'none 1 0.25 1 {charge}']),
    ('handler', array['charge 3 0.75 2 {charge}', 'refund 1 0.25 1 {refund}']),
    ('code_version', array['v1 3 0.75 2 {charge,refund}', 'none 1 0.25 1 {charge}'])
) e (group_by, totals)
cross join rdq.dlq_totals('{}', e.group_by) t
group by e.group_by, e.totals;
select is(array_agg(t.share), '{0.75}', 'a share counts the rows that are left out') from rdq.dlq_totals('{}', 'handler', max_rows => 1) t;
select is(array_agg(t.count), '{1}', 'the filter applies') from rdq.dlq_totals('{"handler": "refund"}', 'error_type') t;
select throws_ok($$ select rdq.dlq_totals('{}', 'size') $$, 'RD002', 'group_by is unknown: size');
select throws_ok($$ select rdq.dlq_totals('{}', null) $$, 'RD002', 'group_by is unknown: null');

select * from finish();
rollback;
