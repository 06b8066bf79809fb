begin;
\ir ../../helpers/lanes.psql
select plan(10);

-- Each payload has two bytes.
create function pg_temp.within(max_bytes integer) returns text
language sql
return (
  select string_agg(convert_from(c.payload, 'UTF8'), ' ' order by c.payload) from rdq.claim('{q}', 'w', 100, max_bytes => max_bytes) c
);

select pg_temp.put('_', 6);
select is(pg_temp.within(5), '_1 _2', 'as many as fit');
select is(pg_temp.within(1), '_3', 'but at least one');
select is(pg_temp.within(6), '_4 _5 _6', 'the others have kept their places');

select rdq.set_lane('q', l, '{"per_second": 0.001, "burst": 2, "quantum": 1}') from unnest('{a,b,c}'::text[]) l;
select pg_temp.put('a b c', 3);
select is(pg_temp.within(4), 'a1 b1', 'lanes are served in turn');
select is(pg_temp.within(2), 'c1', 'none has lost its turn');
select is(pg_temp.within(100), 'a2 b2 c2', 'or any of its rate');
select is(count(*), 12::bigint, 'only what was returned is leased') from rdq.lease;
select is(count(*), 0::bigint, 'and waiting is no attempt') from rdq.attempt;

select pg_temp.put('_', 101, 'r');
select is(count(*), 100::bigint, 'small tasks fill a claim') from rdq.claim('{r}', 'w', 100, max_bytes => 8388608);
select throws_ok('select pg_temp.within(0)', 'RD002', 'max_bytes is 0');

select * from finish();
rollback;
