-- Many drivers make the context a part of the error's text, so it ends up in the logs of applications.
begin;
\ir ../../helpers/roles.psql

create function pg_temp.refusal(call text, out code text, out context text)
language plpgsql
as $$
begin
  set local role rdq_test_producer;
  execute 'select ' || call;
exception when others then
  get stacked diagnostics code = returned_sqlstate, context = pg_exception_context;
  context := split_part(context, E'\nSQL statement "select ' || call, 1);
end
$$;

select rdq.create_queue('q', '{"max_payload_bytes": 10}'), pg_temp.create_role('producer', '{q*}');
select plan(5);

select is(r.code || ' ' || cardinality(string_to_array(r.context, chr(10))), s.code || ' ' || s.lines, s.call)
from (
  values
    ($$ rdq.submit('qq', 'h', 'x') $$, 'RD001', 3),
    ($$ rdq.submit('q', 'h', 'x', max_attempts => 0) $$, 'RD002', 3),
    ($$ rdq.submit('q', 'H', 'x') $$, 'RD002', 5),
    ($$ rdq.submit('q', 'h', repeat('x', 11)) $$, 'RD006', 3),
    ($$ rdq.submit('other', 'h', 'x') $$, 'RD007', 3)
) s (call, code, lines)
cross join pg_temp.refusal(s.call) r;

select * from finish();
rollback;
