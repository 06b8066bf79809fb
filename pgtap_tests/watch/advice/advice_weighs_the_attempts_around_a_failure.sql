begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/why.psql
select plan(19);
set local jit = off;

create temporary view advice as
select l.lane, string_agg(a.code, ' ') as codes, string_agg(a.action || ' ' || a.reason, ' ') as words
from (select distinct t.lane from rdq.task t where t.queue = 'q') l,
  rdq.causes(jsonb_build_object('queue', 'q', 'lane', l.lane)) c, rdq.cause_advice('q', c.fingerprints, l.lane) a
group by l.lane;

create function pg_temp.stands(lane text) returns text
language sql
return (
  select s.standing || ' ' || s.summary
  from rdq.causes(jsonb_build_object('queue', 'q', 'lane', lane)) c,
    rdq.cause_standing(jsonb_build_object('queue', 'q', 'cause', c.cause, 'lane', lane)) s
);

-- Each lane gets a task every ten minutes.
create function pg_temp.traffic(lanes text, rounds integer, version text default 'v1') returns void
language sql
begin atomic
  select pg_temp.put(lanes), pg_temp.live('5 minutes', 2, version) from generate_series(1, rounds);
  select rdq.runner_seen('tester', 'host', '1', queues => '{q}');
end;

select rdq.alter_queue('q', '{"on_event": null}');
select pg_temp.down(500, '^a2$'), pg_temp.down(429, '^b2$'), pg_temp.traffic('a b c d e', 1);
select pg_temp.down(503, '^c'), pg_temp.down(200, '^d', '{"type": "JSONDecodeError", "class": null}');
select pg_temp.down(200, '^e2$', '{"type": "KeyError", "class": null}'), pg_temp.traffic('a b c d e', 8);
select is(codes, 'same_tasks', 'one payload always gets a 500') from advice where lane = 'a';
select alike(pg_temp.why('a2'), '%pattern/same_tasks%', 'its task says so too');
select is(codes, 'probing', 'a rate limit stays an outage') from advice where lane = 'b';
select matches(words, 'if this lasts. It began 1h [0-9]+m ago', 'an outage has an age') from advice where lane = 'c';
select is(codes, 'all_fail', 'an unknown error hits every task') from advice where lane = 'd';
select is(codes, 'no_outage', 'or only one') from advice where lane = 'e';
select pg_temp.down(500, '^a10$'), pg_temp.lose('a'), pg_temp.up('^a10$'), pg_temp.traffic('a f', 2);
select is(codes, 'rest_probing', 'a service is flaky if a retry succeeds') from advice where lane = 'a';

select pg_temp.down(502, '^f'), pg_temp.traffic('c f', 4, 'v2');
select alike(words, 'Check the deploy: v1 worked, and v2 fails.%', 'a deploy') from advice where lane = 'f';
select is(codes, 'probing', 'is not blamed for an outage that began before it') from advice where lane = 'c';
select pg_temp.traffic('g', 1, 'v2');
select is(codes, 'probing', 'nor if it works in another lane') from advice where lane = 'f';

select rdq.pause_lane('q', 'c', reason => 'down [{x}]'), clock.skip('4 hours');
select alike(words, 'Resume the paused lane c (down [{x}]). %', 'a pause is named') from advice where lane = 'c';
select alike(pg_temp.stands('c'), 'UNKNOWN not known: the lane is paused%4 hours ago', 'and hides how it stands');
select rdq.pause_queue('q');
select alike(words, 'Resume the paused queue q. %', 'that of a queue too') from advice where lane = 'f';
select rdq.resume_queue('q');

select pg_temp.down(529, '^h'), pg_temp.lose('h', 3), pg_temp.down(402, '^h', '{"class": "TRANSIENT"}');
select pg_temp.live('5 minutes', 4, 'v3');
select rdq.runner_seen('tester', 'host', '1', queues => '{q}', code_version => 'v3');
select alike(pg_temp.stands('h'), '%now fail of another error; latest error: http.402', 'a denial is no bad deploy');

select rdq.alter_queue('q', '{"recover": null}'), pg_temp.down(504, '^i'), pg_temp.lose('i', 5);
select is(codes, 'dead', 'letters of an outage that goes on') from advice where lane = 'i';
select pg_temp.up('^i'), pg_temp.traffic('i', 1);
select alike(pg_temp.stands('i'), 'OVER %', 'when it is over');
select is(codes, 'over', 'the advice agrees') from advice where lane = 'i';
select matches(words, '^Redrive .*may have taken effect', 'with a warning') from advice where lane = 'i';
select matches(w.advice, '^Redrive .*probably over.*may have taken effect', 'and so does each letter')
from rdq.why(pg_temp.id('i1')) w where w.code = 'dead';

select * from finish();
rollback;
