begin;
\ir ../../helpers/lanes.psql
select plan(5);

create temporary view suggestion as select d.finding, d.advice from rdq.doctor() d where d.severity = 'info' and d.finding ~ '^lane';

create function pg_temp.follow() returns void
language plpgsql
as $$
begin
  execute (select s.advice from suggestion s);
end
$$;

-- Claims everything, and reports it with this failure.
create function pg_temp.run(failure jsonb) returns void
language sql
return pg_temp.report(pg_temp.start(), failure);

select pg_temp.put('few', 19), pg_temp.put('refused'), pg_temp.run('{"class": "TRANSIENT"}');
select pg_temp.put('refused', 20), pg_temp.run('{"class": "PERMANENT"}');
select is_empty('table suggestion', 'no breaker is suggested that would not open');

select pg_temp.put('down', 20), pg_temp.run('{"class": "TRANSIENT"}');
select is(array_agg(finding), array['lane "down" has failed in 20 of its last 20 attempts, and no breaker keeps its tasks from using up theirs'],
  'one that would open is') from suggestion;
select pg_temp.follow();
select is_empty('table suggestion', 'the advice gives the queue a breaker');

select pg_temp.put('busy'), pg_temp.run('{"type": "httpx.HTTPStatusError", "detail": {"status": 429}}');
select pg_temp.put('crowded'), pg_temp.run('{"type": "http.429"}');
select alike(finding, '% was told to slow down (HTTP 429), and has no rate; at least 1 other lane %', 'a 429 calls for a rate') from suggestion;
select pg_temp.follow();
select pg_temp.follow();
select is_empty('table suggestion', 'the advice gives the lane a rate');

select * from finish();
rollback;
