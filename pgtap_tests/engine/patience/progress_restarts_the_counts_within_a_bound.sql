begin;
\ir ../../helpers/patience.psql
select plan(20);

-- Gives a task 990 attempts with progress, faster than it could have them.
create function pg_temp.worn(id uuid, ending text) returns uuid
language plpgsql
as $$
begin
  perform pg_temp.attempt(id, ending, '0');
  insert into rdq.attempt
  select copied.*
  from (select a from rdq.attempt a where a.task_id = id order by a.attempt_no desc limit 1) last,
    generate_series((last.a).attempt_no + 1, 990) n,
    jsonb_populate_record(last.a, jsonb_build_object('attempt_no', n)) copied;
  return id;
end
$$;

create function pg_temp.import(pages integer, fails_every integer) returns text
language plpgsql
as $$
declare
  id constant uuid := pg_temp.new_task();
begin
  for page in fails_every .. pages by fails_every loop
    perform pg_temp.attempt(id, 'timeout', to_jsonb(page - 1));
  end loop;
  perform clock.skip('61 seconds');
  perform rdq.report(array[c.task_id], array[c.claim_token], array[null::jsonb]) from rdq.claim('{q}', 'tester') c;
  return format('%s after %s', pg_temp.status_of(id), (select count(*) from rdq.attempt a where a.task_id = id));
end
$$;

select is(pg_temp.import(20000, fails_every => 100), 'SUCCEEDED after 201', 'an import ends, though 1 % of its pages fail once');

select is(
  pg_temp.to_the_end(pg_temp.worn(pg_temp.new_task(), ending), ending, advances => true), ends,
  ending || ' with a new value each time'
)
from (
  values ('timeout', 'AMBIGUOUS after 1004'), ('down', 'EXHAUSTED after 1007'), ('release', 'UNROUTABLE after 1017')
) t (ending, ends);
select is(pg_temp.to_the_end(pg_temp.new_task(), 'crash', advances => true), 'VANISHED after 29', 'crashes end it sooner');
select from rdq.create_queue('patient', '{"max_attempts": 200, "ambiguous_attempts": 200, "max_releases": 200}');
select is(
  array(select rdq._progress_counts(rdq._queue('patient'::text), n, n, 0, n, 0) from unnest('{1800, 1801}'::bigint[]) n),
  '{true, false}', 'progress counts for nine times a limit, if that is more'
);

select pg_temp.new_task() as id \gset
select from pg_temp.attempt(:'id', 'timeout', '"fetched"', '"charging"');
select from pg_temp.attempt(:'id', 'timeout', '"fetched"', '"charging"');
select from pg_temp.attempt(:'id', 'timeout', 'null', '"charging"');
select from pg_temp.attempt(:'id', 'timeout', 'null');
select is((select attempt_count from rdq.tasks where task_id = :'id'), 4::bigint, 'the same value, or none, is no progress');
select from pg_temp.attempt(:'id', '{"type": "E", "detail": [1]}', '"charged"');
select is((select attempt_count from rdq.tasks where task_id = :'id'), 1::bigint, 'progress is itself the first attempt');
select is((select detail from rdq.history(:'id', 1)), '{"detail": [1], "rdq_progress": true}', 'and is marked');
select is(
  (select date_trunc('minute', next_attempt_at - clock_timestamp() + '1 second') from rdq.tasks where task_id = :'id'),
  '1 minute', 'the backoff restarts too'
);
select matches((select summary from rdq.why(:'id') where code = 'backoff'),
  'it is tried 4 times more before it dies[.] Progress has restarted .* had 5 in all[.]$', 'why gives both counts');
select is(
  pg_temp.to_the_end(pg_temp.worn(:'id', 'timeout'), 'timeout', advances => true), 'AMBIGUOUS after 1004',
  'the bound counts the whole life'
);
select matches((select summary from rdq.why(:'id') where code = 'dead'), 'progress has stopped counting', 'and why says so');

select rdq.submit('q', 'h', 'x'::text, error => '{"type": "E"}') as id \gset
select from pg_temp.attempt(:'id', 'timeout', '1');
select from pg_temp.attempt(:'id', 'timeout', '2');
select is(
  (select date_trunc('minute', next_attempt_at - clock_timestamp() + '1 second') from rdq.tasks where task_id = :'id'),
  '2 minutes', 'a submitted failure keeps its step'
);
select from rdq.cancel(:'id');

select is(pg_temp.to_the_end(pg_temp.new_task(max_attempts => 1), 'down', true), 'EXHAUSTED after 1', 'a limit of 1 ends it');
select from rdq.alter_queue('q', '{"ambiguous_attempts": 3}');
select pg_temp.new_task() as id \gset
select from pg_temp.attempt(:'id', 'timeout', '"a"');
select from pg_temp.attempt(:'id', 'timeout', '"b"');
select is(
  (select date_trunc('minute', next_attempt_at - clock_timestamp() + '1 second') from rdq.tasks where task_id = :'id'),
  '2 minutes', 'so do failures that stay counted'
);
select is(pg_temp.to_the_end(:'id', 'timeout', true), 'AMBIGUOUS after 3', 'a lowered ambiguous_attempts does not restart');
select from rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select is(pg_temp.to_the_end(pg_temp.new_task(), 'crash', true), 'VANISHED after 1', 'with 1, no crash is forgiven');
select pg_temp.new_task() as id \gset
select from generate_series(1, 3), pg_temp.attempt(:'id', 'snooze' || left(generate_series::text, 0));
select is((select detail -> 'snooze' -> 'left' from rdq.why(:'id') where detail ? 'snooze'), '997', 'snoozes count');
select from pg_temp.attempt(:'id', 'down', '1');
select from pg_temp.attempt(:'id', 'snooze');
select is((select (detail -> 'snooze') - 'reason' from rdq.why(:'id') where detail ? 'snooze'), '{"count": 4, "left": 999}',
  'but restart, even there');

select * from finish();
rollback;
