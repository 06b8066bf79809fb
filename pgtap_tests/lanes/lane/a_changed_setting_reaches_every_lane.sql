begin;
\ir ../../helpers/lanes.psql
select plan(2);

-- More lanes than one step of a sweep takes.
select rdq.alter_queue('q', '{"lane_max_running": 1}');
select count(*) from rdq.submit_many('q', (
  select jsonb_agg(jsonb_build_object('handler', 'h', 'payload', n, 'lane', 'l' || n % 520)) from generate_series(1, 2 * 520) n
));
select is(count(*), 520::bigint, 'all lanes are full') from rdq.claim('{q}', 'w', 1000);
select rdq.alter_queue('q', '{"lane_max_running": 2}');
select is(count(*), 520::bigint, 'a higher limit lets each start one more') from rdq.claim('{q}', 'w', 1000);

select * from finish();
rollback;
