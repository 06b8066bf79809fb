begin;
\ir ../../helpers/recovery.psql
select no_plan();

select rdq.alter_queue('q', '{"ambiguous_attempts": 1, "max_attempts": 9, "error_rules": [
  {"match": "Refused", "class": "TRANSIENT"}, {"match": "Slow", "class": "AMBIGUOUS"}]}');

-- Submits a failure at every entrance, and returns what became of the tasks.
create function pg_temp.fates(error jsonb, key text default null) returns text
language plpgsql
as $$
declare
  own constant jsonb := jsonb_build_object('error', error, 'dedupe_key', key);
  shared constant jsonb := own || '{"error": 1}';
  task constant jsonb := '{"handler": "h", "payload": "a"}';
  ids constant uuid[] := array(
    select rdq.submit('q', 'h', 'a'::text, error => error, dedupe_key => key)
    union all select h.task_id from rdq.hand_over('q', 'h', 'a', error => error, dedupe_key => key, task_id => gen_random_uuid()) h
    union all select rdq.submit_many('q', '{h,h}'::text[], '{a,a}'::bytea[], options => array[own, shared])
    union all select rdq.submit_many('q', jsonb_build_array(task || own, task || shared))
  );
begin
  return (select count(*) || ' ' || string_agg(distinct coalesce(t.dead_reason, t.status), ' ') from rdq.tasks t where t.task_id = any (ids));
end
$$;

create temporary table doubtful as
select e::jsonb as error
from unnest(array[
  '{"class": "AMBIGUOUS"}', '{"type": "Slow"}', '{"type": "Unknown"}', '{}', '{"class": "AMBIGUOUS", "retry_after": 1}',
  '{"chains": [[{"status": 504}]]}', '{"chains": [[{"type": "Refused"}], [{"type": "Slow"}]]}'
]) e;

select is(pg_temp.fates(error), '6 AMBIGUOUS', 'dead at once: ' || error::text) from doubtful;
select is(pg_temp.fates('{}', 'k'), '6 AMBIGUOUS', 'with a key, each is a letter of its own');
select is_empty('table rdq.dedupe', 'and takes no key');
select is(pg_temp.fates('{"type": "Refused"}', 'k'), '1 PENDING', 'what has certainly not happened is retried, and joins');
select is(pg_temp.fates(error, 'k'), '6 AMBIGUOUS', 'joins no live task: ' || error::text) from doubtful;
select is(pg_temp.fates('{"class": "PERMANENT", "gave_up": {"retried": true}}', 'k'), '6 EXHAUSTED', 'nor if its producer has given up');
select is(pg_temp.fates('{"class": "PERMANENT"}', 'k'), '1 PENDING', 'a permanent failure joins');
select is(pg_temp.live('3 hours', 6), 1, 'recovery sends none of the letters, although the retry succeeds');

select is(array_agg(h.outcome), '{new,new,joined}', 'the tasks around one in a batch join each other')
from rdq.hand_over_many('q', '{h,h,h}', '{a,a,a}', options => array[
  '{"dedupe_key": "b"}', '{"dedupe_key": "b", "error": {}}', '{"dedupe_key": "b"}']::jsonb[]) h;
select pg_temp.work();

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select rdq.submit('q', 'h', 'a'::text, error => '{}', lane => 'a') as letter \gset
select rdq.submit('q', 'h', 'a'::text, lane => 'a');
select is(h.outcome, 'known', 'a repeated submit finds the letter')
from rdq.hand_over('q', 'h', 'a', error => '{"type": "Refused"}', task_id => :'letter') h;
select is(pg_temp.live('1 hour', 3), 0, 'its strict lane waits');
select rdq.redrive(:'letter');
select is(pg_temp.live('1 minute', 3), 2, 'until a person sends it');

select rdq.alter_queue('q', '{"ambiguous_attempts": 2}');
select is(pg_temp.fates('{}', 'k'), '1 PENDING', 'a larger budget allows the repeat');

select * from finish();
rollback;
