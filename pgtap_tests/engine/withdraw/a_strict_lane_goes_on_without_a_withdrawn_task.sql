begin;
\ir ../../helpers/withdraw.psql
select plan(21);

-- A parked letter whose event was sent stays dead: see engine/dead_event.
select rdq.alter_queue('q', '{"on_dead": null}');

select rdq.alter_queue('q', '{"recover": false, "max_attempts": 5, "lane_order": "strict"}');
select pg_temp.remind('a' || n, 'k' || n, 'a') from generate_series(1, 4) n;
savepoint waiting;

select pg_temp.withdraw('k1'), pg_temp.withdraw('k3'), pg_temp.remind('again', 'k1', 'a');
select is(pg_temp.drain(), 'a2, a4, again', 'a replacement goes to the end of its lane');

rollback to waiting;
select pg_temp.start(), pg_temp.fail('a1'), pg_temp.start(), pg_temp.withdraw('k1');
select is(pg_temp.drain(), 'a2, a3, a4', 'a lane does not wait for a retry that was withdrawn');

rollback to waiting;
select pg_temp.start(), pg_temp.withdraw('k1'), pg_temp.remind('again', 'k1', 'a');
savepoint running;
select pg_temp.fail('a1', 'PERMANENT');
select is(pg_temp.drain(), 'a2, a3, a4, again', 'nor for a task that was withdrawn while it ran, and has then died');
select is(pg_temp.dead(), 'a1 CANCELLED', 'which is cancelled');
rollback to running;
select rdq.alter_queue('q', '{"lane_on_dead": "park"}'), pg_temp.fail('a1', 'PERMANENT');
select is(pg_temp.drain(), 'a2, a3, a4, again', 'and parks nothing');

rollback to waiting;
select rdq.cancel(pg_temp.id('a2')), rdq.alter_queue('q', '{"lane_on_dead": "park"}');
select pg_temp.start(), pg_temp.fail('a1', 'PERMANENT'), pg_temp.start();
select rdq.redrive(pg_temp.id('a1'));
select pg_temp.withdraw('k2');
select is(pg_temp.started(), 'a1 a3 a4', 'what is parked behind a withdrawn letter waits again, also if a live task comes first');

rollback to waiting;
select pg_temp.start(), pg_temp.fail('a1', 'PERMANENT'), pg_temp.start();
savepoint blocked;
select is(rdq.withdraw('r', 'k1')::text, '(0,0)', 'a dead head is not that of another queue');
select is(pg_temp.withdraw('k1'), '(1,0)', 'it is taken');
select is(pg_temp.dead(), 'a1 CANCELLED', 'and cancelled');
select is((select sum(deaths) from rdq.death_count), 1::numeric, 'which is no second death');
select is(pg_temp.drain(), 'a2, a3, a4', 'its lane goes on');

rollback to blocked;
select rdq.alter_queue('q', '{"lane_on_dead": "park"}'), pg_temp.start();
savepoint parked;
select is(pg_temp.withdraw('k2'), '(1,0)', 'a parked task is taken');
select is(pg_temp.dead(), 'a1 PERMANENT, a3 BEHIND, a4 BEHIND', 'it has never run, so it is deleted, and the others stay parked');
select rdq.redrive(pg_temp.id('a1'));
select pg_temp.tick();
select is(pg_temp.started(), 'a1 a3 a4', 'they follow their head');

rollback to parked;
select pg_temp.withdraw('k1');
select is(pg_temp.remind('joins', 'k3', 'a'), pg_temp.id('a3'), 'what was parked behind a withdrawn head waits again, with its key');
select is(pg_temp.drain(), 'a2, a3, a4', 'and runs in its order');

rollback to parked;
select rdq.redrive(pg_temp.id('a1'));
select pg_temp.withdraw('k1');
select is(pg_temp.started(), 'a2 a3 a4', 'also if the head had just been redriven');

rollback to parked;
select rdq.skip(pg_temp.id('a1')), pg_temp.withdraw('k2');
select is(pg_temp.dead(), 'a1 PERMANENT, a3 BEHIND, a4 BEHIND', 'what an operator has left parked stays so');

rollback to blocked;
select rdq.cancel(pg_temp.id('a3')), rdq.alter_queue('q', '{"lane_on_dead": "park"}'), pg_temp.start(), pg_temp.withdraw('k1');
select is(pg_temp.drain(), 'a2', 'the lane stops at the next letter of its own');

rollback to waiting;
select rdq.alter_queue('q', '{"recover": true, "max_attempts": 1, "lane_on_dead": "park"}'), pg_temp.down(503), pg_temp.live();
savepoint outage;
select pg_temp.withdraw('k3');
select is(pg_temp.started(), 'a1 a2 a4', 'recovery sends the lane without a parked task that was withdrawn');
rollback to outage;
select pg_temp.probe(), pg_temp.start(), pg_temp.withdraw('k1'), pg_temp.report('a1', '{"type": "http.503", "class": "TRANSIENT"}');
select is(pg_temp.started(), 'a2 a3 a4', 'and what was parked behind a head that was withdrawn during its probe');

select * from finish();
rollback;
