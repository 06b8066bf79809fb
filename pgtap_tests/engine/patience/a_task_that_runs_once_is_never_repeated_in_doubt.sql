begin;
\ir ../../helpers/patience.psql
select plan(24);

\set refused '{"type": "Refused", "chains": [[{"type": "Refused"}, {"unsent": true}]]}'

-- Releases a task whose handler has begun, and returns its dead reason.
create function pg_temp.interrupt(id uuid) returns text
language sql
return (
  select h.dead_reason
  from rdq.claim('{q}', 'tester') c, rdq.hand_back(array[id], array[c.claim_token], 'shutdown', has_begun => true) h
);

select is(pg_temp.to_the_end(pg_temp.new_task(), :'refused'), 'EXHAUSTED after 8', 'by default no connection is transient');
select pg_temp.new_task() as id \gset
select is(pg_temp.interrupt(:'id'), null, 'and an interruption is no death');
select is((select attempt_count from rdq.tasks where task_id = :'id'), 0::bigint, 'nor does it cost an attempt');
select from rdq.cancel(:'id');

select is(pg_temp.interrupt(pg_temp.new_task(max_attempts => 1)), 'AMBIGUOUS', 'one attempt of its own is one call');
select rdq.submit('q', 'h', 'x', error => '{"type": "Timeout"}', max_attempts => 1) as id \gset
select is((select dead_reason from rdq.tasks where task_id = :'id'), 'AMBIGUOUS', 'also if a guard has made it');
select rdq.submit('q', 'h', 'x', error => '{"class": "TRANSIENT"}', max_attempts => 1) as id \gset
select is((select dead_reason from rdq.tasks where task_id = :'id'), 'EXHAUSTED', 'whatever its error');

select pg_temp.new_task() as late \gset
select from pg_temp.attempt(:'late', 'timeout');
select from pg_temp.attempt(:'late', 'down');
select from rdq.alter_queue('q', '{"ambiguous_attempts": 1}');
select matches((select string_agg(summary, ' ') from rdq.why(:'late')), 'must run only once', 'why foretells a late ban');
select is(pg_temp.to_the_end(:'late', 'down'), 'AMBIGUOUS after 2', 'which holds for an earlier doubt');

select is(pg_temp.to_the_end(pg_temp.new_task(), ending), ends, ending)
from (
  values
    ('timeout', 'AMBIGUOUS after 1'), ('crash', 'VANISHED after 1'), ('down', 'EXHAUSTED after 8'),
    ('release', 'UNROUTABLE after 18')
) t (ending, ends);

select pg_temp.new_task() as id \gset
select is(pg_temp.to_the_end(:'id', :'refused'), 'AMBIGUOUS after 1', 'the handler may have charged before a connect failed');
select is((select error_class from rdq.history(:'id')), 'TRANSIENT', 'the failure keeps its class');
select matches((select summary from rdq.why(:'id') where code = 'dead'), 'nobody knows', 'why says that it is in doubt');

select pg_temp.new_task() as id \gset
select from pg_temp.attempt(:'id', 'down');
select from pg_temp.pass('1 hour');
select is(pg_temp.interrupt(:'id'), 'AMBIGUOUS', 'an interrupted handler is not called again');
select is((select message from rdq.dead_letters where task_id = :'id'), 'shutdown', 'its letter shows the release');
select matches((select summary from rdq.why(:'id') where code = 'dead'), 'nobody knows', 'and that it is in doubt');

select rdq.submit('q', 'h', 'x', dedupe_key => 'k') as holder \gset
select rdq.submit('q', 'h', 'x', dedupe_key => 'k', error => :'refused') as id \gset
select isnt(:'id'::uuid, :'holder'::uuid, 'a guard''s call in doubt joins no task');
select is((select dead_reason from rdq.tasks where task_id = :'id'), 'AMBIGUOUS', 'and is kept for a person');
select from rdq.cancel(:'holder');

select from rdq.alter_queue('q', '{"error_rules": [{"match": "Refused", "class": "TRANSIENT"}]}');
select is(pg_temp.to_the_end(pg_temp.new_task(), :'refused'), 'EXHAUSTED after 8', 'a rule can call it transient');

\set first '{"chains": [[{"type": "Refused"}, {"before_rules": true}, {"unsent": true}]]}'
select is(pg_temp.to_the_end(pg_temp.new_task(), :'first'), 'EXHAUSTED after 8', 'also one that comes before the rules');
select from rdq.alter_queue('q', '{"error_rules": [{"match": "*", "class": "PERMANENT"}]}');
select is(pg_temp.to_the_end(pg_temp.new_task(), :'first'), 'AMBIGUOUS after 1', 'which no other rule does');
select from rdq.alter_queue('q', '{"ambiguous_attempts": null}');
select is(pg_temp.to_the_end(pg_temp.new_task(), :'first'), 'EXHAUSTED after 8', 'without the 1, no rule ends it early');

select * from finish();
rollback;
