begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(6);

\set copies '{"keeps_marker": true}'
create function pg_temp.at(place integer) returns jsonb
language sql
return jsonb_build_object('locator', jsonb_build_object('partition', 0, 'offset', place));

select pg_temp.take('a' || n, pg_temp.ago('1 day'), int4send(n)) from generate_series(1, 12) n;
select from rdq.start_run('redrive', '{"queue": "billing"}');
create temporary table claimed as
select array_agg(c.task_id) as ids, array_agg(c.claim_token) as tokens, array_agg(pg_temp.at(100 + get_byte(c.payload, 3)) -> 'locator') as places
from rdq.claim('{billing}', 'intake', 100) c;
select from claimed c, rdq.origins(c.ids, c.tokens);
select pg_temp.take('early', pg_temp.at(101));
select is(s.strangers, 1::bigint, 'before the confirm, an offset shows nothing') from rdq.source s;
select from claimed c, rdq.sent_to(c.ids, c.tokens, array_fill('orders'::text, '{10}'), c.places);

select pg_temp.take('b' || n, :'copies'), pg_temp.take('c' || n, pg_temp.at(n)) from generate_series(1, 20) n;
select rdq.tick();
select is(r.state, 'RUNNING', 'letters that would have had the marker, or name another offset, halt nothing') from rdq.runs r;
select is(pg_temp.take('d', pg_temp.at(101), 'rewritten'), 'new DEAD', 'one that names the offset of a trip is kept');
select is(pg_temp.story('a1'), 'FAILED KeyError, FAILED KeyError', 'and fails that trip');
select is(pg_temp.take('e', :'copies', int4send(2)), 'returned PENDING', 'a message that had no room for the marker is still known by its content');
select pg_temp.take('f' || n, :'copies' || pg_temp.marker('unknown', n)) from generate_series(1, 4) n;
select rdq.tick();
select is(s.state_code, 'in_doubt', 'markers that match nothing still count') from rdq.runs r, rdq.run_status(r.run_id) s;

select * from finish();
rollback;
