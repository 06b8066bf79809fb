begin;
\ir ../../helpers/patience.psql
select plan(17);

-- max_attempts, ambiguous_attempts, vanish_limit and the first wait, or 'the view differs'.
create function pg_temp.policy_with(of_queue jsonb, declared jsonb, overruled jsonb, own integer) returns text
language plpgsql
as $$
declare
  name constant text := 'q' || md5(concat(of_queue, '/', declared, '/', overruled, '/', own));
  id uuid;
begin
  perform rdq.create_queue(name, of_queue || jsonb_build_object('handlers', jsonb_build_object('h', overruled)));
  perform rdq.declare_policies(array[name], jsonb_build_object('h', declared));
  id := rdq.submit(name, 'h', 'x'::text, max_attempts => own);
  return (
    select case when p.max_attempts = t.max_attempts
      then concat_ws(' ', p.max_attempts, p.ambiguous_attempts, p.vanish_limit, rdq._backoff(1, p)) else 'the view differs' end
    from rdq._task_policy(id) p, rdq.tasks t where t.task_id = id
  );
end
$$;

set local client_min_messages = warning;
set local intervalstyle = postgres;
select is(pg_temp.policy_with(of_queue::jsonb, declared::jsonb, overruled::jsonb, own), policy, name)
from (
  values
    ('defaults', '{}', '{}', '{}', null, '8 5 3 00:01:00'),
    ('a task raises the default', '{}', '{}', '{}', 20, '20 20 3 00:01:00'),
    ('and never lowers it', '{}', '{}', '{}', 2, '2 5 3 00:01:00'),
    ('a queue does not raise it', '{"max_attempts": 20}', '{}', '{}', null, '20 5 3 00:01:00'),
    ('a chosen limit stays', '{"ambiguous_attempts": 6}', '{"max_attempts": 20}', '{}', null, '20 6 3 00:01:00'),
    ('the setting beats the code', '{}', '{"max_attempts": 20, "backoff_base": 5}', '{"max_attempts": 30}', null, '30 30 3 00:00:05'),
    ('the task beats both', '{}', '{"max_attempts": 20}', '{"max_attempts": 30}', 9, '9 9 3 00:01:00'),
    ('a long ladder', '{}', '{"ladder": [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]}', '{}', null, '11 11 3 00:00:01'),
    ('many ambiguous attempts', '{}', '{"ambiguous_attempts": 12}', '{}', null, '12 12 3 00:01:00'),
    ('many crashes', '{}', '{"vanish_limit": 12}', '{}', null, '12 5 12 00:01:00'),
    ('a base raises the cap', '{"ladder": [1]}', '{"backoff_base": "6h"}', '{}', null, '8 5 3 06:00:00'),
    ('but not a chosen one', '{"backoff_cap": "2h"}', '{"backoff_base": "6h"}', '{}', null, '8 5 3 02:00:00'),
    ('a nearer base beats a ladder', '{}', '{"ladder": [1, 2, 3, 4, 5, 6, 7, 8, 9]}', '{"backoff_base": 7}', null, '8 5 3 00:00:07'),
    ('code never raises a 1', '{"ambiguous_attempts": 1, "vanish_limit": 1}', '{"ambiguous_attempts": 12, "vanish_limit": 12}', '{}', null, '8 1 1 00:01:00'),
    ('an operator may', '{"ambiguous_attempts": 1}', '{}', '{"ambiguous_attempts": 3}', null, '8 3 3 00:01:00')
) t (name, of_queue, declared, overruled, own, policy);

select from rdq.alter_queue('q', '{"ambiguous_attempts": 6}');
select pg_temp.new_task(max_attempts => 20) as id \gset
select matches((select summary from rdq.why(:'id') where code = 'ready'),
  'The ambiguous_attempts of its queue cuts short the max_attempts', 'why names a value of the queue that cuts');
select is(pg_temp.to_the_end(:'id', 'timeout'), 'AMBIGUOUS after 6', 'as it does');

select * from finish();
rollback;
