begin;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(22);

select rdq.create_queue('waiting'), rdq.create_queue('live', '{"dedupe_while": "live"}');

-- Submits "handler hours" under one key, and returns for each the position of the first with the same answer.
create function pg_temp.answers(queue text, way text, wishes text[]) returns integer[]
language plpgsql
as $$
declare
  key constant text := gen_random_uuid();
  handlers constant text[] := array(select split_part(w, ' ', 1) from unnest(wishes) w);
  starts constant timestamptz[] := array(
    select now() + nullif(split_part(w, ' ', 2), '')::integer * interval '1 hour' from unnest(wishes) w
  );
  options constant jsonb[] := array(select jsonb_build_object('dedupe_key', key, 'run_at', s) from unnest(starts) s);
  ids uuid[];
begin
  case way
    when 'submit' then
      ids := array(
        select rdq.submit(queue, w.h, 'x', run_at => w.s, dedupe_key => key) from unnest(handlers, starts) w (h, s)
      );
    when 'submit_many' then
      ids := array(select rdq.submit_many(queue, handlers, wishes, options => options));
    when 'json' then
      ids := array(select rdq.submit_many(queue, (
        select jsonb_agg(w.o || jsonb_build_object('handler', w.h, 'payload', 1)) from unnest(handlers, options) w (h, o)
      )));
  end case;
  return array(select array_position(ids, id) from unnest(ids) id);
end
$$;

select is(pg_temp.answers(queue, way, c.wishes::text[]), c.expected::integer[], concat_ws(', ', queue, way, c.rule))
from unnest('{waiting,live}'::text[]) queue, unnest('{submit,submit_many,json}'::text[]) way, (
  values
    ('{remind,refund,remind,refund}', '{1,2,1,2}', 'each handler has its own task'),
    ('{h 24,h,h,h 48}', '{1,2,2,2}', 'a submit for now passes over tomorrow''s task'),
    ('{h 24,h 24,h 48,h 12}', '{1,1,1,4}', 'a task that starts no later is joined')
) c (wishes, expected, rule);

select rdq.create_queue('q', '{"ladder": ["1 day"]}');
select rdq.submit('q', 'h', 'x', run_at => now() + '1 hour', dedupe_key => 'k') as first \gset
savepoint scheduled;
select isnt(rdq.submit('q', 'h', 'x', dedupe_key => 'k', error => '{"class": "PERMANENT"}'), :'first',
  'a failed call is not left to a later task');
rollback to scheduled;
select rdq.cancel(:'first');
select rdq.redrive(:'first', run_at => now());
select is(rdq.submit('q', 'h', 'x', dedupe_key => 'k'), :'first', 'a task that was brought forward is joined');
rollback to scheduled;
select pg_temp.pass('2 hours');
select rdq.fail(task_id, claim_token, 'E') from pg_temp.claim_one('q');
select is(rdq.submit('q', 'h', 'x', dedupe_key => 'k'), :'first', 'a backoff is no later start');
select rdq.submit('q', 'other', 'x', dedupe_key => 'k');
select is((rdq.withdraw('q', 'k')).withdrawn, 2, 'a withdrawal takes all handlers');

select * from finish();
rollback;
