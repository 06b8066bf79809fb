begin;
\ir ../helpers/recovery.psql
select plan(16);

-- Lets the letter fail as often, each time as soon as it may, and returns its delays in minutes.
create function pg_temp.delays(times integer, others boolean default false) returns text
language plpgsql
as $$
declare
  delays integer[];
begin
  for n in 1 .. times loop
    perform pg_temp.put('a'), pg_temp.work() where others;
    perform pg_temp.live(coalesce(delays[n - 1], 0) * interval '1 minute' + '30 seconds');
    delays := delays || (select pg_temp.minutes(m.due_at)::integer from rdq.recovery_task m);
  end loop;
  return array_to_string(delays, ' ');
end
$$;

savepoint empty;
select pg_temp.down(), pg_temp.lose('a');
select is(pg_temp.delays(5), '10 20 40 60 60', 'while the destination is down, a delay doubles up to an hour');
select pg_temp.down(429, more => '{"retry_after": 120}'), pg_temp.live('61 minutes');
select is(pg_temp.minutes(m.due_at) || ' ' || m.backoff, '2 12', 'a request to wait changes none') from rdq.recovery_task m;
rollback to empty;
select pg_temp.down(502, '^a1$'), pg_temp.lose('a');
select is(pg_temp.delays(5, others => true), '10 20 40 80 160', 'where others succeed, it goes on');
rollback to empty;
select pg_temp.down(503, '^a1$'), pg_temp.lose('a');
select is(pg_temp.delays(5, others => true), '10 20 40 60 60', 'unless the failure is TRANSIENT');

rollback to empty;
insert into outage values ('.', '{"type": "KeyError"}');
savepoint bug;
select pg_temp.lose('a');
select is(pg_temp.delays(8), '10 20 40 80 160 320 640 1280', 'an unclassified error does not speak of the destination');
select pg_temp.live('1281 minutes');
select pg_temp.pass(d.dead_at + '71:51' - clock_timestamp()) from rdq.dead d where d.queue = 'q';
select is(pg_temp.live('2 minutes', 6), 1, 'a letter gets a last try before "within" ends');
rollback to bug;
select rdq.alter_queue('q', '{"recover": {"every": "1 second"}}'), pg_temp.lose('a');
select is(pg_temp.live('2 hours', 15), 10, 'and at most ten before that, whatever the setting');
select pg_temp.up(), pg_temp.put('b'), pg_temp.work(version => 'v2');
select is(pg_temp.live('1 minute', 1, 'v2'), 1, 'which leaves one for a fix');
rollback to bug;
select rdq.alter_queue('q', '{"max_attempts": 8, "recover": {"within": "12 hours"}}'), pg_temp.lose('a'), pg_temp.live('2 hours', 40);
select ok(count(a.extra) between 10 and 12, 'a backoff that outlasts "within" brings no more') from rdq.attempt a;
select is(string_agg(t.name, ' '), 'httpx.ReadError TimeoutError syscall.ECONNRESET', 'some types speak of the destination')
from unnest('{mysql.connector.IntegrityError,ImagePipelineError,httpx.ReadError,TimeoutError,syscall.ECONNRESET}'::text[]) t (name)
where rdq._blames_destination(
  jsonb_populate_record(null::rdq.attempt, jsonb_build_object('error_class', 'AMBIGUOUS', 'error_type', t.name)), (select q from rdq.queue q limit 1));
rollback to bug;
select rdq.alter_queue('q', '{"error_rules": [{"match": "Key*", "class": "AMBIGUOUS"}]}'), pg_temp.lose('a');
select is(pg_temp.delays(5), '10 20 40 60 60', 'a rule is a class');
rollback to bug;
select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.lose('a');
select is(pg_temp.delays(5), '10 20 40 60 60', 'a strict lane waits for its head, so that is tried hourly');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a'), pg_temp.up(), pg_temp.put('a'), pg_temp.work(), pg_temp.down(302), pg_temp.live('1 hour', 5);
select pg_temp.up(), pg_temp.put('a'), pg_temp.work();
select is(pg_temp.live(), 1, 'one success during an outage neither kills a letter nor uses up the news of the return');

rollback to empty;
select pg_temp.down(), rdq.alter_queue('q', '{"keep_succeeded": 0}');
select rdq.submit('q', 'h', 'old', dedupe_key => 'k'), pg_temp.work(), pg_temp.tick(), pg_temp.up();
select rdq.submit('q', 'h', 'new', dedupe_key => 'k');
savepoint newer;
select pg_temp.work();
select is(pg_temp.live('6 minutes', 3) || pg_temp.said('recovery_gave_up'), '0', 'a newer task of its key ends it, even once deleted');
select alike(p.warnings::text, '%left 1 of them dead, because a newer%', 'and a redrive is warned')
from rdq.preview_run('redrive', '{"queue": "q"}') p;
rollback to newer;
select rdq.cancel(pg_temp.id('new'));
select is(pg_temp.live('6 minutes', 3), 1, 'unless that was cancelled');

select * from finish();
rollback;
