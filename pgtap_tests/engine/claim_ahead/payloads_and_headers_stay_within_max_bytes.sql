begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/ahead.psql
select plan(8);

-- Each payload has two bytes.
select pg_temp.put('_', 6);
select is(pg_temp.ahead(max_bytes => 5), '_1 _2', 'as many as fit');
select is(pg_temp.ahead(max_bytes => 1), '', 'not even one that is larger');
select is(pg_temp.ahead(max_bytes => 8), '_3 _4 _5 _6', 'the others have kept their places, and fit exactly');

select rdq.submit('q', 'h', 'heavy', headers => jsonb_build_object('trace', repeat('x', 1000))), rdq.submit('q', 'h', 'light');
select is(pg_temp.ahead(max_bytes => 1000), '', 'headers count, and a small task does not overtake a large one');
select is(pg_temp.ahead(max_bytes => 1100), 'heavy light', 'but they count only once');

select rdq.submit('q', 'h', repeat('x', 100000)) from generate_series(1, 3);
select is(count(*), 2::bigint, 'a payload counts with its full size, however well it is compressed')
from rdq.claim_ahead('{q}', 'w', 100, max_bytes => 250000);
select is(count(*), 1::bigint, 'null is no limit') from rdq.claim_ahead('{q}', 'w', 100);
select is(count(*), 11::bigint, 'only what was returned is leased') from rdq.lease;

select * from finish();
rollback;
