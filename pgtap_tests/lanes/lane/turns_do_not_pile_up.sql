begin isolation level read committed;
\ir ../../helpers/lanes.psql
select plan(4);

-- A producer can borrow a turn only at read committed.
select pg_temp.put('a', 50);
select cmp_ok(count(*), '<=', 4::bigint, 'single submits leave a few turns while nobody claims') from rdq.turn;
select pg_temp.start(1);
select is(count(*), 1::bigint, 'a claim leaves one') from rdq.turn;
select rdq.submit_many('r', jsonb_agg(jsonb_build_object('handler', 'h', 'payload', n, 'lane', 'l' || n % 2))) from generate_series(1, 50) n;
select is(count(*), 2::bigint, 'a bulk submit leaves one for each lane') from rdq.turn where queue = 'r';

select pg_temp.start();
select rdq.submit('q', 'h', 'later', lane => 'b', run_at => now() + interval '1 hour') from generate_series(1, 9);
select pg_temp.put('b');
select is(pg_temp.start(), 'b10', 'turns in the future do not stand in for a task that is due now');

select * from finish();
rollback;
