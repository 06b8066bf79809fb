begin;
\ir ../../helpers/lanes.psql
select plan(12);

create function pg_temp.health(lane text) returns text
language sql
return (select concat_ws(' ', h.state, h.failed || '/' || h.attempts, h.error_type) from rdq.lane_health('q', lane) h);

select pg_temp.put('a b c d', 3);
select is(pg_temp.health('a'), 'ready 0/0', 'a lane in which nothing has run is not called flowing');

select pg_temp.start();
select pg_temp.report('a1 b1'), pg_temp.report('a2 b2 b3', '{"type": "Down"}');
select pg_temp.report('c1', '{"type": "http.401", "class": "PERMANENT"}'), pg_temp.report('d1', '{"type": "http.429", "retry_after": 900}');
select is(pg_temp.health('a'), 'flowing 1/2 Down', 'a failure for each success is not failing');
select is(pg_temp.health('b'), 'failing 2/3 Down', 'more are, also without a breaker');
select is(pg_temp.health('c'), 'failing 1/1 http.401', 'whatever their class');
select is(pg_temp.health('d'), 'retry_after 1/1 http.429', 'a lane that was asked to wait has no open breaker');
select is(w.detail ->> 'state', 'retry_after', 'its tasks say so') from rdq.why_waiting(pg_temp.id('d1')) w where w.cause = 'breaker';

select pg_temp.put('b', 20), pg_temp.drain();
select is(pg_temp.health('b'), 'flowing 0/20', 'only the last twenty attempts count');
select pg_temp.pass('6 minutes');
select is(pg_temp.health('b'), 'ready 0/20', 'an old success does not show that it flows');

select rdq.alter_queue('q', '{"breaker": {"sample": 3}}'), pg_temp.put('e f', 3);
select pg_temp.start(), pg_temp.fail('e1 e2 e3'), pg_temp.report('f1 f2 f3', '{"type": "http.503", "retry_after": 20}');
select is(pg_temp.health('e') || ', ' || pg_temp.health('f'), 'breaker 3/3 FAILED, retry_after 3/3 http.503',
  'with a breaker, the two stops are told apart too');
select matches(string_agg(d.finding, ';'), '^lane "e" [^;]*$', 'also by the doctor')
from rdq.doctor() d where d.finding ~ 'open circuit breaker';
select pg_temp.pass('1 minute');
select is(pg_temp.health('e') || ', ' || pg_temp.health('f'), 'breaker 3/3 FAILED, ramping 3/3 http.503', 'and while they probe');

select rdq.alter_queue('q', '{"keep_succeeded": "1 minute"}');
select is(pg_temp.health('c'), 'ready 0/0', 'failures do not count once the successes beside them may be deleted');

select * from finish();
rollback;
