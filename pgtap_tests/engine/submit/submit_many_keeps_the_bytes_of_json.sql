-- As submit() does: a hash or a signature over the payload still holds.
begin;
select plan(3);

select rdq.create_queue('q');
create function pg_temp.stored(ids uuid[]) returns text[]
language sql
begin atomic
  select array_agg(convert_from(t.payload, 'UTF8') order by array_position(ids, t.id)) from rdq.task t where t.id = any (ids);
end;

-- An order of keys, a number, blanks and a key given twice, of which jsonb keeps none.
select '[{"handler": "h", "payload": {"b":1.0e2,  "a":[1,2], "b": "\u00e9"}}, {"payload" :1.00, "handler": "h"}]' as tasks \gset
select is(
  pg_temp.stored(array(select rdq.submit_many('q', :'tasks'::json))),
  array['{"b":1.0e2,  "a":[1,2], "b": "\u00e9"}', '1.00'], 'given as json');
select is(
  pg_temp.stored(array(select rdq.submit_many('q', :'tasks'::text))),
  array['{"b":1.0e2,  "a":[1,2], "b": "\u00e9"}', '1.00'], 'given as text');
select is(
  pg_temp.stored(array(select rdq.submit_many('q', '[{"handler": "h", "payload": "1.0e2", "dedupe_key": "k"}, {"handler": "h", "payload": 1.0e2, "dedupe_key": "l"}]'::json))),
  array['1.0e2', '1.0e2'], 'also beside a text, and with a key');

select * from finish();
rollback;
