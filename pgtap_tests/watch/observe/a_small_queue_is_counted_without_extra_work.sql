begin;
select plan(4);

create function pg_temp.calls(name text) returns bigint
return (select coalesce(sum(f.calls), 0) from pg_stat_xact_user_functions f where f.funcname = name);

select rdq.create_queue('small', '{"lease": "2 hours"}');
select count(rdq.submit('small', 'h', 'x')) from generate_series(1, 2);
select from rdq.claim('{small}', 'runner', 1);
update rdq.lease set claimed_at = claimed_at - interval '25 hours' where queue = 'small';
select from rdq.submit_many('small', '[{"handler": "h", "payload": {}, "error": {"type": "E", "class": "TRANSIENT"}}]');

set local track_functions = 'pl';
select pg_temp.calls('_most_share') as shares, pg_temp.calls('_nearest_successes') as windows \gset

select is(s.retrying, 1::bigint, 'the retrying task is counted') from rdq.queue_stats s where s.queue = 'small';
select is(pg_temp.calls('_most_share') - :shares, 0::bigint, 'without strata');

select is(h.hung, 1::bigint, 'the old attempt hangs') from rdq.queue_health() h where h.queue = 'small';
select is(pg_temp.calls('_nearest_successes') - :windows, 1::bigint, 'and the successes are read once');

select * from finish();
rollback;
