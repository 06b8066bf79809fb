begin;
select plan(11);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', dedupe_key => 'k') as id, '{"unless_running": true}' as guard \gset

select is(outcome, 'known', 'the task waits') from rdq.hand_over('q', 'h', 'x', task_id => :'id', error => :'guard');
select claim_token from rdq.claim('{q}', 'w') \gset
select is(outcome, 'known', 'a consumer may get its message again')
from rdq.hand_over('q', 'h', 'x', task_id => :'id', error => :'guard');
select is(outcome, 'new', 'a payload is for the worker to compare') from rdq.hand_over('q', 'h', 'x', error => :'guard');

select rdq.set_endpoint('q', 'h', 'https://shop.example/h') \gset
select is(concat(outcome, task_id), 'running', 'it runs') from rdq.hand_over('q', 'h', 'y', task_id => :'id', error => :'guard');
select is(outcome, 'running', 'with a huge error')
from rdq.hand_over('q', 'h', 'x', task_id => :'id', error => :'guard' || jsonb_build_object('message', repeat('m', 300000)));
select is(outcome, 'known', 'any other submit can be repeated') from rdq.hand_over('q', 'h', 'x', task_id => :'id', error => '{}');
select is(outcome, 'running', 'the payload of a callback') from rdq.hand_over('q', 'h', 'x', error => :'guard');
select is(outcome, 'running', 'its key') from rdq.hand_over('q', 'h', 'y', dedupe_key => 'k', error => :'guard');
select is(outcome, 'new', 'another payload') from rdq.hand_over('q', 'h', 'y', error => :'guard');
select is(outcome, 'new', 'another lane') from rdq.hand_over('q', 'h', 'x', lane => 'l', error => :'guard');

select rdq.fail(:'id', :'claim_token', 'E', error_class => 'PERMANENT') \gset
select is(outcome, 'known', 'a dead letter keeps the work') from rdq.hand_over('q', 'h', 'x', task_id => :'id', error => :'guard');

select * from finish();
rollback;
