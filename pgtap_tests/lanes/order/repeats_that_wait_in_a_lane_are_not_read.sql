begin;
\ir ../../helpers/lanes.psql
select plan(4);

create function pg_temp.keys_read() returns bigint
language sql as $$ select pg_stat_get_xact_tuples_returned('rdq.dedupe_pkey'::regclass) + pg_stat_get_xact_tuples_returned('rdq.dedupe'::regclass) $$;

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select count(rdq.submit('q', 'h', 'a' || n, lane => 'a')) from generate_series(1, 1000) n;
select rdq.start_run('cancel', '{"queue": "q"}');
update rdq.task set dedupe_key = 'k';
update rdq.dead set reason = 'EXHAUSTED';
select is(r.done, 1000::bigint, 'a thousand letters with one key are sent')
from rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}') r;

select pg_temp.keys_read() as before \gset
select is(pg_temp.start(), 'a1', 'the first starts');
select is(h.outcome, 'joined', 'a submit joins one') from rdq.hand_over('q', 'h', '', lane => 'a', dedupe_key => 'k') h;
select cmp_ok(pg_temp.keys_read() - :before, '<', 100::bigint, 'and neither has read them all');

select * from finish();
rollback;
