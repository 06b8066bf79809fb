begin;
set local client_encoding = 'UTF8';
\ir ../../helpers/common.psql
\ir ../../helpers/orders.psql
select no_plan();

select rdq.create_queue('q');
select pg_temp.refuse(p.payload::jsonb)
from unnest(array[
  '{"a": {"b": 1}}', '{"a": [{"b": 1}]}', '{"a": [[{"b": 1}], 2]}', '[{"a": {"b": 1}}]', '{"a": [{"c": 1}, {"b": 1}]}', '{"a": {"c": 1}}',
  '{"a": []}', '{"a": 1}', '{"b": 1}', '{"größe": 1}', '{"a.b": 1}'
]) p (payload);

create function pg_temp.selected(condition text) returns uuid[]
language sql
return array(select d.task_id from rdq.dlq_list(jsonb_build_object('queue', 'q', 'where', condition)) d order by 1);
create function pg_temp.hidden(path text, is_hidden boolean) returns uuid[]
language sql
return array(select t.id from rdq.task t where (rdq._redacted(t.payload, array[path]) is not null) = is_hidden order by 1);

select is(pg_temp.selected(p.path || '=' || v.value), pg_temp.hidden(p.path, v.is_hidden), p.path || '=' || v.value)
from unnest(array['$.a.b', '$.a[*].b', '$.a.*.b', '$.größe', '$."a.b"', '$.b']) p (path), (values ('1', true), ('(absent)', false)) v (value, is_hidden);
select is(cardinality(pg_temp.selected('a.b=1')), 5, 'that is behind any arrays');

select pg_temp.refuse('{"a": [[[[[[[{"b": 1}]]]]]]]}');
select is(cardinality(pg_temp.selected('a.b=(absent)')), 6, 'what lies too deep is not called absent');

select * from finish();
rollback;
