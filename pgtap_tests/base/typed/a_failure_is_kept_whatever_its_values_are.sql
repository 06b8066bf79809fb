begin;
select plan(12);
\ir ../../helpers/common.psql

select rdq.create_queue('q');

create function pg_temp.reported(failure jsonb, out task_id uuid, out lane text)
language plpgsql
as $$
begin
  lane := gen_random_uuid();
  task_id := rdq.submit('q', 'h', 'x', lane => lane);
  perform rdq.report(array[c.task_id], array[c.claim_token], array[failure]) from rdq.claim('{q}', 'w') c;
end
$$;

create temporary table said as
select k.key, k.value, k.expected, r.*
from (
  values
    ('cause', 'false'::jsonb, null), ('cause', '{}', null), ('cause', '[]', null), ('cause', '["bank", 7]', '["bank", 7]'),
    ('still_running', '1', 'true'), ('still_running', '"yes"', 'true'), ('still_running', '0', 'false'), ('still_running', '"false"', 'false'),
    ('hold_lane', '1', 'true'), ('hold_lane', '0', 'false'), ('hold_lane', 'null', 'false'), ('type', '["a"]', '["a"]')
) k (key, value, expected)
cross join lateral pg_temp.reported(jsonb_build_object('retry_after', 300, k.key, k.value)) r;

select is(
  case s.key
    when 'cause' then a.detail ->> 'rdq_cause'
    when 'type' then a.error_type
    when 'still_running' then exists (select from rdq.stopping o where o.task_id = s.task_id)::text
    else exists (select from rdq.gate g where g.lane_id = rdq._lane_id('q', s.lane) and g.open_until > now())::text
  end,
  s.expected, format('%s: %s', s.key, s.value))
from said s
join rdq.attempt a using (task_id);

select * from finish();
rollback;
