begin;
\ir ../../helpers/runs.psql
select plan(4);

select rdq.submit('q', 'h', '{}'::json, headers => '{"rdq-unset": "u", "rdq_settings": "{}", "a": "1"}') as id \gset
create function pg_temp.edited(id uuid, headers jsonb, payload json default null) returns jsonb
language sql
begin atomic
  select rdq.cancel(id);
  select rdq.redrive(id, payload, headers => headers);
  select t.headers from rdq.task t;
end;

select is(pg_temp.edited(:'id', '{"b": ""}'), '{"rdq-unset": "u", "rdq_settings": "{}", "b": ""}', 'beside new ones');
select is(pg_temp.edited(:'id', '{}', '[]'), '{"rdq-unset": "u", "rdq_settings": "{}"}', 'and with a new payload');
select is(pg_temp.edited(:'id', '{"rdq-unset": "v"}'), '{"rdq-unset": "v", "rdq_settings": "{}"}', 'one can be replaced');
select is(pg_temp.edited(:'id', '{"rdq-unset": ""}'), '{"rdq_settings": "{}"}', 'and an empty value removes it');

select * from finish();
rollback;
