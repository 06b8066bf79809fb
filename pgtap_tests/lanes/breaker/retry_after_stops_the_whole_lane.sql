begin;
\ir ../../helpers/lanes.psql
select plan(7);

select pg_temp.put('a', 3), pg_temp.put('b c d e _'), pg_temp.start(), pg_temp.put('a', 2), pg_temp.put('b c d e _');
select pg_temp.report('a1 _1', '{"type": "http.429", "retry_after": 300}');
select pg_temp.report('b1', '{"type": "http.503", "retry_after": 1e9}');
select pg_temp.report('c1', '{"type": "http.500", "retry_after": 300}');
select pg_temp.report('d1', '{"type": "http.429"}');
select pg_temp.report('e1', '{"type": "http.429", "retry_after": "soon"}');

select is(pg_temp.start(), 'c2 d2 e2 _2', 'only 429 and 503 with a time stop a lane, even in a queue without a breaker');
select is(pg_temp.breaker('b'), 'OPEN 1440', 'for a day at most');
select pg_temp.report('a2', '{"type": "http.429", "retry_after": 60}');
select is(pg_temp.breaker(), 'OPEN 5', 'an earlier time does not shorten the wait');
select pg_temp.report('a3', '{"type": "http.429", "retry_after": 600}');
select is(pg_temp.breaker(), 'OPEN 10', 'a later one extends it');
select pg_temp.pass('10 minutes');
select is(pg_temp.start(), 'a4 a5', 'then the lane runs at full speed');
select is(array_agg(action order by at), '{open_breaker,close_breaker}', 'the audit has both') from rdq.audit_log where filter ->> 'lane' = 'a';

select rdq.alter_queue('q', '{"breaker": {}}');
select pg_temp.report('a4', '{"type": "http.429", "retry_after": 300}'), pg_temp.put('a', 4), pg_temp.pass('5 minutes');
select is(pg_temp.drain(), 'a6, a7 a8, a9', 'with a breaker, it begins with a probe');

select * from finish();
rollback;
