begin;
\ir ../../helpers/common.psql
select no_plan();

-- # is the mark; null means that nothing is hidden.
select is(
  convert_from(rdq._redacted(convert_to(c.payload, 'UTF8'), string_to_array(c.paths, ',')), 'UTF8'),
  replace(c.shown, '#', '"[rdq:redacted]"'), c.paths || ' of ' || left(c.payload, 60))
from (
  values
    ('$.a', '{"z": 1.10e400, "a": {"b": 1}, "n": [9007199254740993,-0]}', '{"z": 1.10e400, "a": #, "n": [9007199254740993,-0]}'),
    ('$.a', E'{"a": 1, "\\u0061": null}', '{"a": #, "a": #}'),
    ('$.a.b,$."c.d"', '{"a": {"b": 1, "c": 2}, "c.d": 3}', '{"a": {"b": #, "c": 2}, "c.d": #}'),
    ('$.a[*].b', '{"a": [{"b": 1}, 2, {}, []]}', '{"a": [{"b": #}, 2, {}, []]}'),
    ('$.a.b', '[{"a": [[{"b": 1}]]}]', '[{"a": [[{"b": #}]]}]'),
    ('$.*.b', '{"x": {"b": 1}, "b": 2}', '{"x": {"b": #}, "b": 2}'),
    ('$."*"', '{"a": 1}', null),
    ('$.a', '{"A":1}', null),
    ('$', '{}', '#'),
    ('$.a', '{"a": 1', '#'),
    ('$.a', '', '#'),
    ('$.a', to_json('{"a": 1}'::text)::text, '#'),
    ('$.a', E'{"\\u0000": 1, "a": 1}', E'{"\\u0000": 1, "a": #}'),
    ('$.a', repeat('[', 200000) || repeat(']', 200000), '#'),
    ('$.a', repeat('[', 40) || repeat(']', 40), repeat('[', 33) || '#' || repeat(']', 33)),
    ('$.a', '[' || repeat('{},', 10000) || '1]', '#'),
    ('$.a', '{}' || repeat(' ', 1048576), '#')
) c (paths, payload, shown);
select is(rdq._redacted(decode('ff00', 'hex'), '{$.a}'), '"[rdq:redacted]"', 'bytes');

select throws_ok(format($$ select rdq.create_queue('q', '{"redact": %s}') $$, v.value), 'RD002', null, v.value)
from unnest(array['"$"', '["a"]', '[""]', '["$..a"]', '["$.a "]', '["$.a*"]', '["$[0]"]', '[null]', '[1]', '[["$"]]']) v (value);

select * from finish();
rollback;
