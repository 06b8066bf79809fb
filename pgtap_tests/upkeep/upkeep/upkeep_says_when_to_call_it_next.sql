begin;
\ir ../../helpers/common.psql
\ir ../../helpers/failing_queue.psql
select plan(8);

select ok(again_in between '4 seconds' and '6 seconds', 'in about five seconds if there is nothing to do') from rdq.upkeep();

select pg_temp.write_dead('q', 1500);
select rdq.alter_queue('q', '{"keep_dead": "0 seconds"}');
select is((purged >= 1000, again_in), (true, interval '0'), 'at once while there is a backlog') from rdq.upkeep();
select is((purged < 1000, again_in > '1 second'), (true, true), 'and no longer') from rdq.upkeep();

select pg_temp.write_dead('q', 45);
select is(purged, 10::bigint, 'a plain tick keeps to its limit') from rdq.tick(10);
select is(purged, 10::bigint, 'and so does one whose time is up') from rdq._do_tick(10, null, null, now());
select is(purged, 25::bigint, 'retention goes on while there is time') from rdq._do_tick(10, null, null, 'infinity');

select rdq.alter_queue('q', '{"keep_dead": null}'), pg_temp.die(100);
select pg_temp.start_slowly();
select pg_temp.work(10, null);
select is((redriven > 0, again_in), (true, interval '1 second'), 'in a second while a redrive sends') from rdq.upkeep();

select is((pg_temp.error_of($$ select rdq.upkeep('{none}') $$)).code, 'RD001', 'an unknown queue is refused');

select * from finish();
rollback;
