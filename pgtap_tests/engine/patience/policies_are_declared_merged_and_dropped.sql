begin;
\ir ../../helpers/patience.psql
select plan(22);

create function pg_temp.policies() returns text
language sql
return (select string_agg(concat_ws(' ', handler, setting, value, source), ', ') from rdq.handler_policies('q'));

select is_empty($$select from rdq.declare_policies('{q}', '{"a": {"max_attempts": 20, "jitter": 0.5}, "b": {}}')$$, 'a worker declares');
select is(pg_temp.policies(), 'a max_attempts 20 code, a ambiguous_attempts 20 implied, a jitter 0.5 code', 'and is listed');
select pg_temp.stored() as before \gset
select from rdq.declare_policies(null, '{"a": {"max_attempts": 20, "jitter": 0.5}}');
select is(pg_temp.stored(), :'before', 'the same again writes nothing');
select is_empty($$select from rdq.declare_policies('{q}', '{"a": {}}')$$, 'a worker without the policy starts');
select is(pg_temp.policies(), null, 'and that replaces it');
select from rdq.declare_policies('{q}', '{"a": {"max_attempts": 20, "jitter": 0.5}}');
select ok((select not settings::text ~ 'handlers[.]' from rdq.queue_settings), 'a declaration is no setting');

select is((pg_temp.error_of(format('select rdq.declare_policies(''{q}'', %L)', policies))).message, message, message)
from (
  values
    ('{"b": {"jitter": 0}, "a": {"max_attempts": 0}}', 'setting max_attempts of handler "a" is not valid: 0'),
    ('{"a": {"ladder": []}}', 'setting ladder of handler "a" is not valid: []'),
    ('{"a": {"lease": 5}}', 'the policy of handler "a" cannot have "lease"'),
    ('{"a": 5}', 'the policy of handler "a" is not an object: 5'),
    ('[]', 'policies is not an object: []')
) t (policies, message);

select from rdq.alter_queue('q', '{"handlers": {"a": {"max_attempts": 3}, "b": {"vanish_limit": 2}}}');
select from rdq.alter_queue('q', '{"handlers": {"a": {"backoff_base": "10s"}, "b": {"vanish_limit": null}}}');
select from rdq.declare_policies('{q}', '{"a": {"max_attempts": 21}}');
select is(pg_temp.policies(), 'a max_attempts 3 handlers, a backoff_base "00:00:10" handlers',
  'the setting is merged and outlasts a deploy, which replaces the declaration');
select is(pg_temp.to_the_end(pg_temp.new_task('a'), 'down'), 'EXHAUSTED after 3', 'the handler has its policy');
select is(pg_temp.to_the_end(pg_temp.new_task('b'), 'down'), 'EXHAUSTED after 8', 'and another that of the queue');
select from rdq.alter_queue('q', '{"handlers": null}');
select is(pg_temp.to_the_end(pg_temp.new_task('a'), 'timeout'), 'AMBIGUOUS after 21', 'null leaves the code''s');
select is(array[rdq.drop_policy('q', 'a'), rdq.drop_policy('q', 'a')], '{true, false}', 'which an admin drops');

-- A guard stores a failure before the worker starts.
select rdq.submit('q', 'once', 'x'::text, error => '{"type": "E"}') as id \gset
select from rdq.declare_policies('{q}', '{"once": {"ambiguous_attempts": 1}}');
select is((select code || (detail ->> 'kind') from rdq.why(:'id') limit 1), 'exhaustedambiguous', 'why foretells its end');
select is(pg_temp.to_the_end(:'id', 'down'), 'AMBIGUOUS after 1', 'the claim does not repeat the call');
select from rdq.redrive(:'id');
select is(pg_temp.to_the_end(:'id', 'down'), 'EXHAUSTED after 9', 'until a person has redriven it');
select is(pg_temp.status_of(rdq.submit('q', 'once', 'x'::text, error => '{"type": "E"}')), 'DEAD', 'a later one dies at once');

select from pg_temp.new_task('once');
select is_empty($$select from rdq.claim_ahead('{q}', 'tester', 10)$$, 'such a task is not claimed ahead');
select is((select rdq.may_resend(task_id, claim_token) from pg_temp.claim_one('q')), false, 'nor sent twice');

select * from finish();
rollback;
