begin;
\ir ../../helpers/runs.psql
select plan(17);

select pg_temp.bury('a', 3), rdq.archive(pg_temp.id('a3')), pg_temp.put('w');
select throws_ok(
  format($$select rdq.%s(%L, '{"queue": "q"}', task_ids => (select array_agg(id) from named where false))$$, f, verb),
  'RD002', null, concat_ws(' ', f, verb, 'refuses ids that are null')
) from unnest('{start_run,preview_run}'::text[]) f, unnest(rdq._verb_names()) verb;
select is(matched, 0::bigint, 'an empty list selects nothing') from rdq.start_run('purge', '{"queue": "q"}', task_ids => '{}');

create function pg_temp.purged(key text, value jsonb) returns bigint
language plpgsql
as $$
begin
  return (select r.matched from rdq.start_run('purge', '{"queue": "q"}' || jsonb_build_object(key, value)) r);
exception when sqlstate 'RD001' or sqlstate 'RD002' then
  return 0;
end
$$;
select is_empty(
  format($$select name from rdq.run_parameters() where part = 'filter' and pg_temp.purged(name, %L) > 0$$, value),
  format('no key of a filter is ignored if it is %s', value)
) from unnest(array['null', '""', '" "', '[]', '[null]']::jsonb[]) value;
select throws_ok($$select rdq.dlq_export('{"queue": "q", "lane": null}')$$, 'RD002', null, 'nor by an export');

select * from finish();
rollback;
