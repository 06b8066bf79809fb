begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/why.psql
select plan(52);
set local jit = off;

create function pg_temp.advice(lane text, out codes text, out words text)
language sql
as $$
  select rdq.runner_seen('tester', 'host', '1', queues => '{q}');
  select string_agg(a.code, ' '), string_agg(a.action || ' ' || a.reason, ' ')
  from rdq.causes(jsonb_build_object('queue', 'q', 'lane', lane)) c, rdq.cause_advice('q', c.fingerprints, lane) a;
$$;

create function pg_temp.answer(name text) returns text
language sql
return (select string_agg(w.summary || ' ' || w.advice, ' ') from rdq.why(pg_temp.id(name)) w);

-- Without recovery, tasks have three attempts.
select rdq.alter_queue('q', '{"recover": null, "max_attempts": 3, "ladder": ["10 minutes"], "jitter": 0}');

create temporary table example (lane text, code text, is_in_doubt boolean, failure jsonb);
insert into example values
  ('a', 'retrying', false, '{"type": "requests.exceptions.RetryError", "raised": [[{"status": 503}]]}'),
  ('b', 'retrying', true, '{"message": "Max retries exceeded (ResponseError(''too many 502 error responses''))"}'),
  ('c', 'retrying', false, '{"type": "psycopg.errors.DeadlockDetected", "raised": [[{"codes": ["40P01"]}]]}'),
  ('d', 'retrying', true, '{"type": "openai.APIError", "message": "Overloaded"}'),
  ('e', 'retrying', true, '{"type": "anthropic.APIStatusError", "message": "{''type'': ''overloaded_error''}"}'),
  ('f', 'denied', true, '{"type": "TimeoutError", "hints": [{"status": 401}]}'),
  ('g', 'no_outage', true, '{"type": "KeyError", "message": "''rate_limit''"}'),
  ('h', 'no_outage', false, '{"type": "ApiError", "message": "Error code: 400 - no such model"}'),
  ('i', 'no_outage', false, '{"type": "stripe.CardError", "hints": [{"status": 402}]}'),
  ('j', 'denied', false, '{"type": "ApiError", "message": "Error code: 401", "hints": [{"status": 401}]}'),
  ('w', 'denied', true, '{"type": "KeyError", "hints": [{"status": 401}]}'),
  ('x', 'denied', true, '{"type": "ApiError", "message": "Error code: 502 - upstream returned HTTP 403"}'),
  ('y', 'no_outage', true, '{"message": "An error occurred (InternalError) when calling the PutItem operation"}'),
  ('k', 'retrying', true, '{"type": "ApiError", "message": "Error code: 503", "class": "AMBIGUOUS"}');
insert into outage select '^' || e.lane, e.failure from example e;
select pg_temp.lose(e.lane) from example e;
select is((pg_temp.advice(e.lane)).codes, e.code, 'the advice for ' || e.failure::text) from example e;
select is(rdq.cause_kind(pg_temp.id('c1')), 'OUTAGE', 'the kind of a busy failure agrees');
select doesnt_match((pg_temp.advice('g')).words, 'deploy|doubling|bug', 'an unknown error gets no promise or guess');
select pg_temp.live('1 hour', 2);
select is(pg_temp.answer(e.lane || '1') ~ '(taken|took) effect', e.is_in_doubt, 'the doubt after ' || e.failure::text)
from example e;
select doesnt_match((pg_temp.advice('a')).words, 'taken effect', 'a cause has no doubt if its letters have none');
delete from outage;

select pg_temp.down(504, '^l'), pg_temp.lose('l'), pg_temp.down(503, '^l'), pg_temp.live('1 hour', 2);
select alike(pg_temp.answer('l1'), '%An attempt may have taken effect%', 'a timeout before two 503s leaves a doubt');
select alike((pg_temp.advice('l')).words, '%may have taken effect%', 'also for its cause');
select rdq.redrive(pg_temp.id('l1')), pg_temp.live('1 hour', 3);
select doesnt_match(pg_temp.answer('l1'), 'taken effect', 'a redrive has settled that');

select pg_temp.down(402, '^m1$', '{"class": "TRANSIENT"}'), pg_temp.lose('m');
select is((pg_temp.advice('m')).codes, 'denied', 'a first 402 may be about the account');
select pg_temp.put('m'), pg_temp.live('1 second'), pg_temp.live('11 minutes');
select is((pg_temp.advice('m')).codes, 'refused', 'but not once it comes again after a success');
select pg_temp.live('1 hour');
select is((pg_temp.advice('m')).codes, 'dead', 'nor when its task has died');
select is(pg_temp.why('m1'), 'dead, not_recovering/off', 'and the task says the same');

select pg_temp.down(401, '^n'), pg_temp.lose('n', 6);
select alike(pg_temp.why('n1'), '%denied', 'a revoked key');
select pg_temp.up('^n'), clock.skip('1 minute'), pg_temp.put('n'), pg_temp.live('1 minute');
select is(pg_temp.why('n1'), 'dead/over, not_recovering/off', 'is not to be checked once it was replaced');
select pg_temp.down(401, '^n'), clock.skip('1 minute'), pg_temp.lose('n', 6);
select is((pg_temp.advice('n')).codes, 'denied dead', 'until it is revoked again');

select pg_temp.down(more => '{"type": "KeyError", "class": null}', names => '^o'), pg_temp.lose('o', 6);
select pg_temp.up('^o'), clock.skip('1 minute'), pg_temp.put('o'), pg_temp.live('1 minute');
select is((pg_temp.advice('o')).codes, 'retrying', 'what is probably over needs no fix');

select pg_temp.put('p'), pg_temp.live('1 second'), clock.skip('1 minute');
select pg_temp.down(more => '{"type": "KeyError", "class": null}', names => '^p'), pg_temp.lose('p', 5);
select pg_temp.live('1 hour', 2);
select is(a.codes, 'all_fail dead', 'every task has died') from pg_temp.advice('p') a;
select doesnt_match((pg_temp.advice('p')).words, 'next try|wait|service', 'so there is no wait, and no suspect');

select pg_temp.put('r');
select rdq.save_checkpoint(c.task_id, c.claim_token, '7') from rdq.claim('{q}', 'tester') c;
select rdq.fail(l.task_id, l.claim_token, 'E', error_class => 'PERMANENT') from rdq.lease l;
select alike(pg_temp.summary('r1'), '%A redrive would go on from its checkpoint.%', 'a letter names its checkpoint');
select doesnt_match(pg_temp.summary('r1'), 'restarted', 'which restarts nothing in a first attempt');
select doesnt_match(pg_temp.summary('p2'), 'checkpoint', 'another letter names none');

select rdq.alter_queue('q', '{"recover": true, "max_attempts": 1}');
select pg_temp.put('s'), pg_temp.live('1 second', version => null), clock.skip('1 minute');
select pg_temp.down(more => '{"type": "KeyError", "class": null}', names => '^s'), pg_temp.put('s', 5);
select pg_temp.live('1 second', version => null);
select alike(pg_temp.why('s2'), '%pattern/all_fail%', 'every task fails, and no runner has a code version');
select doesnt_match(pg_temp.answer('s2'), 'deploy|service', 'so nothing is said for or against a deploy');

-- Lane t has twenty letters of a 503, and one of them had a 502 before. So had u1, in the second half of its life.
select rdq.alter_queue('q', '{"recover": null, "max_attempts": 2, "ambiguous_attempts": 2}');
select pg_temp.down(503, '^t(?!10$)'), pg_temp.down(502, '^t10$'), pg_temp.lose('t', 20);
select pg_temp.up('^t10$'), pg_temp.down(503, '^t'), pg_temp.live('20 minutes');
select pg_temp.up('^t'), pg_temp.up('^t(?!10$)'), clock.skip('1 hour'), pg_temp.put('t', 5), pg_temp.live('1 hour');
select is((pg_temp.advice('t')).codes, 'over', 'a cause is over');
select alike((pg_temp.advice('t')).words, '%what is safe to repeat%', 'and one doubtful letter among many is found');

select rdq.alter_queue('q', '{"max_attempts": 70}');
select pg_temp.down(503, '^u'), pg_temp.lose('u'), pg_temp.live('11 minutes', 58);
select pg_temp.down(502, '^u'), pg_temp.live('11 minutes'), pg_temp.down(503, '^u'), pg_temp.live('11 minutes', 10);
select alike(pg_temp.answer('u1'), '%may have taken effect%', 'as is a late doubt in a long life');

select * from finish();
rollback;
