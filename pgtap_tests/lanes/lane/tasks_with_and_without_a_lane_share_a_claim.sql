begin;
\ir ../../helpers/lanes.psql
select plan(3);

select pg_temp.put('_ a', 42);
select is(pg_temp.start(4), 'a1 a2 _1 _2', 'each kind gets half');
select is(count(distinct left(pg_temp.start(1), 1)), 2::bigint, 'claims of one task reach both') from generate_series(1, 40);
select is(count(*), 40::bigint, 'either takes what the other leaves') from rdq.claim('{q}', 'w', 40);

select * from finish();
rollback;
