begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
\ir ../../helpers/orders.psql
select plan(11);

select pg_temp.refuse('{"parcel": {"country": "UK", "items": [{"sku": "box", "unit": "kilo"}]}, "trace.id": 1}');
create function pg_temp.warnings(patch jsonb) returns text[]
language sql
return array(
  select w.warning
  from rdq.preview_run('redrive', '{"queue": "q"}', jsonb_build_object('patch', patch)) r, unnest(r.warnings) w (warning)
  where w.warning like 'the patch%'
);

select is(pg_temp.warnings('{"parcel": {"country": "GB"}}'), '{}');
select is(
  pg_temp.warnings(jsonb_build_object('parcel', jsonb_build_object('items', i.items))),
  array['the patch replaces $.parcel.items as a whole: if a payload has an array there, none of its items is kept']
) from jsonb_array_elements('[[{"unit": "kg", "tags": []}], {"0": {"unit": "kg"}}, "kg"]') i (items);
select is(
  pg_temp.warnings(p.patch::jsonb),
  array[format('the patch sets %s, which is one name and no path: nest objects, as in {"a": {"b": 1}}, and give an array whole', p.field)]
) from (values ('{"parcel.country": "GB"}', '$."parcel.country"'), ('{"parcel": {"items[0]": 1}}', '$.parcel."items[0]"')) p (patch, field);
select is(cardinality(pg_temp.warnings(jsonb_object_agg(n, '[]'::jsonb))), 5) from generate_series(1, 600) n;
select is(pg_temp.warnings('{"trace.id": 2}'), '{}', 'a name may have a dot, if the payloads have that name');
select is((pg_temp.error_of($$select pg_temp.warnings('[1]')$$)).message like 'patch is not a JSON object%', true);
select is(count(*), 1::bigint, 'the filter does take a path') from rdq.dlq_list('{"queue": "q", "where": "parcel.items[*].unit=kilo"}');

select rdq.alter_queue('q', '{"redact": ["$.parcel"]}');
select is(cardinality(pg_temp.warnings('{"parcel": {"items": []}}')), 1, 'a hidden array is replaced too');

select * from finish();
rollback;
