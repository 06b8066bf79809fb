begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/doctor.psql
select plan(12);

select rdq.alter_queue('q', '{"lane_per_second": 500, "lane_order": "strict"}');
select is(pg_temp.found('q'), null, 'settings for lanes are fine while there is no task');
select pg_temp.put('_');
select is(pg_temp.found('q'), 'warning: its tasks have no lane, so these settings do nothing: lane_per_second, lane_order', 'but not if no task has a lane');
select pg_temp.drain();
select alike(pg_temp.found('q'), '%no lane%', 'also if workers keep the queue empty');
select lives_ok(d.advice, 'the advice can be pasted') from rdq.doctor() d where d.subject = 'q';
select is(pg_temp.found('q'), null, 'and helps');
select rdq.alter_queue('q', '{"lane_by": "key"}'), pg_temp.put('a');
select is(pg_temp.found('q'), null, 'a queue may have both kinds of tasks');

select rdq.set_endpoint('r', 'hook', 'https://example.com/');
select rdq.submit('r', 'hook', '{"a": 1}'::json), rdq.submit('r', 'hook', '[12:00] a line'), rdq.submit('r', 'hook', '7');
select rdq.submit('r', 'hook', '{"a": 1}', content_type => 'text/plain'), rdq.submit('r', 'python', '{"a": 1}');
select is(pg_temp.found('r'), null, 'JSON as JSON, text as text, a chosen type and other handlers are fine');
select pg_temp.drain(queue => 'r');
select rdq.submit('r', 'hook', '{"a": 2}') as id \gset
select alike(pg_temp.found('r'), 'warning: handler hook is an endpoint, and gets JSON with the content type text/plain%', 'JSON as text is not');
select rdq.fail(c.task_id, c.claim_token, 'http.422', error_class => 'PERMANENT') from pg_temp.claim_one('r') c;
select alike(d.advice, '%' || :'id' || '%', 'also once it has died') from rdq.doctor() d where d.finding like '%text/plain%';
select lives_ok(d.advice, 'the advice can be pasted') from rdq.doctor() d where d.finding like '%text/plain%';

select rdq.set_lane('r', 'api', '{"per_second": 5}');
select alike(pg_temp.found('r'), '%do nothing: those of rdq.set_lane%', 'the rate of one lane is found too');

select rdq.cancel(pg_temp.id('a1'));
select alike(d.advice, 'select rdq.skip(%', 'a lane that has stopped at a cancelled task is told to skip it')
from rdq.doctor() d where d.finding like '%strict order%';

select * from finish();
rollback;
