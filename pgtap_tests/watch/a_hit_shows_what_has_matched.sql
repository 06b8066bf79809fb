begin;
\ir ../helpers/common.psql
\ir ../helpers/roles.psql
set local client_min_messages = warning;
select plan(9);

select rdq.create_queue('q', '{"redact": ["$.card"]}');
select pg_temp.create_role(c, '{q}') from unnest('{viewer,inspector,admin}'::text[]) c;
select rdq.submit('q', 'h', '{"order":4711,"card":"secret"}'::json, '{"tenant": "acme"}');
select clock.advance('1 second');
select rdq.submit('q', 'h', '{"customer":"C-94711"}'::json,
  error => '{"class": "PERMANENT", "type": "Refused", "message": "declined: card ''secret''", "stack": "in pay.py"}');

create function pg_temp.shown(capability text, term text) returns text
language sql
return pg_temp.as_role('rdq_test_' || capability, format($$
  select string_agg(concat_ws(' ', m ->> 'found_in', m ->> 'field', m ->> 'excerpt'), ' | ' order by h.place)
  from rdq.search(%L, status => 'ALL') s, jsonb_array_elements(s.hits) with ordinality h (hit, place),
    jsonb_array_elements(h.hit -> 'matches') m $$, term));

select is(
  pg_temp.shown('admin', '4711'),
  'payload order {"order":[term],"card":"secret"} | payload customer {"customer":"C-9[term]"}',
  'the whole value comes first, though its task is older'
);
select matches(pg_temp.shown('inspector', '4711'), '^payload order {"order": ?.term., ?"card": ?".rdq:red.* [|] ',
  'an inspector sees the redacted payload');
select is(pg_temp.shown('viewer', '4711'), '', 'a viewer sees none');
select is(pg_temp.shown('viewer', 'acme'), 'header tenant tenant=[term]', 'but a header');
select is(pg_temp.shown('admin', 'declined'), 'message [term]: card ''secret''', 'an error that quotes the term');
select is(pg_temp.shown(c, 'declined'), 'message [term]: card <value>', 'is redacted for the ' || c)
from unnest('{viewer,inspector}'::text[]) c;
select is(pg_temp.shown('admin', 'pay.py'), 'stack in [term]', 'a stack');

select rdq.submit('q', 'h', json_build_object('n', 1, 'shop', 'initech'));
select is(
  pg_temp.shown('admin', 'initech'), 'payload shop {"n" : 1, "shop" : "[term]"}',
  'the field is named also where a space precedes the colon, as json_build_object writes it'
);

select * from finish();
rollback;
