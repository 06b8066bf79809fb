begin;
\ir ../../helpers/runs.psql
select plan(13);

-- Returns how many tasks the start of a redrive sends, and undoes it.
create function pg_temp.sent(arguments text) returns text
language plpgsql
as $$
declare
  sent bigint;
begin
  execute format('select done from rdq.start_run(''redrive'', %s)', arguments) into sent;
  raise sqlstate 'ZZ000' using message = sent;
exception when sqlstate 'ZZ000' then
  return sqlerrm;
end
$$;

create function pg_temp.warnings(options jsonb) returns text[]
language sql
return array(
  select split_part(w.words, ':', 1)
  from rdq.preview_run('redrive', '{"queue": "q"}', options) r, unnest(r.warnings) w (words)
  where w.words not like '%PERMANENT%'
);

select count(rdq.submit('q', 'h', '{}'::json, lane => 'a', error => '{"class": "PERMANENT"}')) from generate_series(1, 10);
select is(pg_temp.warnings('{"slow_start": false}'), '{}', 'ten tasks need no guard');
select count(rdq.submit('q', 'h', '{}'::json, lane => 'a', error => '{"class": "PERMANENT"}')) from generate_series(1, 2);
select is(pg_temp.warnings('{"slow_start": false}'), '{nothing guards this redrive}', 'more do');
select is(pg_temp.warnings('{}'), '{}', 'slow start is one');

select count(rdq.submit('r', 'h', 'x', error => '{"type": "E"}')) from generate_series(1, 12);
select is(pg_temp.sent(c.arguments), '10', c.arguments)
from unnest(array[
  $$'{"queue": "q"}'$$, $$'{"queue": "q", "lane": "a"}'$$, $$'{"queue": "r", "states": ["retrying"]}'$$,
  $$task_ids => array(select task_id from rdq.dead)$$, $$jsonb_build_object('task_ids', array(select task_id from rdq.dead))$$,
  $$'{"queue": "q"}', '{"patch": {"n": 1}}'$$, $$'{"queue": "q"}', '{"to_queue": "r"}'$$,
  $$task_ids => array(select task_id from rdq.dead), payloads => array_fill('1'::jsonb, '{12}')$$,
  $$'{"queue": "q"}', '{"slow_start": null}'$$
]) c (arguments);
select is(pg_temp.sent($$'{"queue": "q"}', '{"slow_start": false}'$$), '12', 'only false turns it off');

select * from finish();
rollback;
