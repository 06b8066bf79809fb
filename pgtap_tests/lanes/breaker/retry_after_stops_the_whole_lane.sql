begin;
\ir ../../helpers/lanes.psql
select plan(10);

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

select rdq.alter_queue('q', '{"breaker": {}}');
select pg_temp.report('a4', '{"type": "http.429", "retry_after": 300}'), pg_temp.put('a', 4), pg_temp.pass('5 minutes');
select is(pg_temp.drain(), 'a6, a7 a8, a9', 'with a breaker, it begins with a probe');
select is_empty($$ select from rdq.audit_log where action ~ 'breaker' $$, 'the audit has none of this');

select rdq.resume_lane('q', 'b', 'a day is too long');
select is(array_agg(reason), '{a day is too long}', 'but it has who ended a wait') from rdq.audit_log where action ~ 'breaker';

select pg_temp.drain(), pg_temp.put('f', 4);
select pg_temp.start(1), pg_temp.report('f1', '{"type": "http.429", "retry_after": 60}'), pg_temp.pass('1 minute');
select pg_temp.start(), pg_temp.fail('f2');
select is(pg_temp.breaker('f'), 'OPEN 1', 'a probe that fails after a wait opens the breaker for its first cooldown');
select pg_temp.pass('1 minute');
select pg_temp.start(), pg_temp.report('f3', '{"type": "http.503", "retry_after": 60}'), pg_temp.pass('1 minute');
select pg_temp.drain();
select is(array_agg(action order by at), '{open_breaker,close_breaker}', 'a wait during an outage adds no row')
from rdq.audit_log where filter ->> 'lane' = 'f';

select * from finish();
rollback;
