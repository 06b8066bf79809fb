begin;
select plan(20);

select rdq.create_queue('q', '{"error_rules": [{"match": "*Expired", "class": "PERMANENT"}, {"match": "Busy", "class": "TRANSIENT"}]}');

create function pg_temp.class_of(failure jsonb) returns text
language sql
as $$
  select rdq.submit('q', 'h', '1'::json);
  select r.error_class from rdq.claim('{q}', 'w') c, rdq.report(array[c.task_id], array[c.claim_token], array[failure]) r;
$$;

select is(pg_temp.class_of(jsonb_build_object('type', 'Busy', 'chains', v.chains::jsonb)), v.class, v.chains)
from (values
  ('[[{"type": "A"}, {"type": "B", "unsent": true}]]', 'TRANSIENT'),
  ('[[{"type": "NameExpired", "unsent": true}]]', 'PERMANENT'),
  ('[[{"type": "CardExpired"}, {"type": "Busy"}]]', 'PERMANENT'),
  ('[[{"type": "Busy"}, {"type": "CardExpired"}]]', 'PERMANENT'),
  ('[[{"type": "CardExpired"}, {"class": "TRANSIENT"}, {"class": "PERMANENT"}]]', 'TRANSIENT'),
  ('[[{"class": "TRANSIENT"}], [{"class": "PERMANENT"}]]', 'PERMANENT'),
  ('[[{"unsent": true}], [{"type": "A"}]]', 'AMBIGUOUS'),
  ('[[{"unsent": true}], [{"type": "Busy"}]]', 'TRANSIENT'),
  ('[[{"status": 429}]]', 'TRANSIENT'),
  ('[[{"status": 404}]]', 'PERMANENT'),
  ('[[{"status": 502}]]', 'AMBIGUOUS'),
  ('[[{"class": "soon", "status": "404", "unsent": "no"}, 7, null], 7, {}]', 'AMBIGUOUS'),
  ('[]', 'TRANSIENT'),
  ('null', 'TRANSIENT'),
  ('"text"', 'TRANSIENT')
) v (chains, class);

select is(
  array(select s from generate_series(101, 999) s where rdq._answer_class(jsonb_build_object('status', s)) = 'TRANSIENT'),
  '{408,425,429,503}', 'only these statuses are transient by themselves'
);
select is(pg_temp.class_of('{"class": "AMBIGUOUS", "chains": [[{"status": 404}]]}'), 'AMBIGUOUS', 'a stated class comes first');
select is(
  pg_temp.class_of('{"chains": [[{"status": 404}]]}' || jsonb_build_object('stack', repeat('x', 300000))), 'PERMANENT',
  'a huge failure keeps its chains'
);

select rdq.submit('q', 'handed', '1'::json, dedupe_key => 'k', error => '{"chains": [[{"status": 404}]]}');
select is((select t.status from rdq.tasks t where t.handler = 'handed'), 'DEAD', 'a submitted failure is judged alike');
select is_empty('select 1 from rdq.dedupe', 'and its dead letter holds no key');

select * from finish();
rollback;
