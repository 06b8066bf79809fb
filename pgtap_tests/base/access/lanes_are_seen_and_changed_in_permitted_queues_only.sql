begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/roles.psql
select plan(13);

select pg_temp.create_role(name, '{q}') from unnest('{worker,viewer,operator,admin}'::text[]) name;
select rdq.alter_queue(queue, '{"lane_order": "strict"}') from rdq.queues;
select pg_temp.put('a', 2), pg_temp.put('b', 2, 'r'), rdq.cancel(pg_temp.id('a1')), rdq.cancel(pg_temp.id('b1'));
select run_id from rdq.start_run('redrive', '{"queue": "r", "handler": "other"}', '{"slow_start": false}') \gset

-- The answers to a worker, a viewer, an operator and an admin of queue q.
select is(
  array(
    select pg_temp.as_role('rdq_test_' || name, 'select count(*) from rdq.' || call)
    from unnest('{worker,viewer,operator,admin}'::text[]) name
  ),
  answers::text[], call)
from (
  values
    ('lanes', '{42501,1,1,1}'),
    ('lane_stats()', '{42501,1,1,1}'),
    ($$_lane_names('r')$$, '{42501,0,0,0}'),
    ($$lane_status('r', 'b')$$, '{42501,RD007,RD007,RD007}'),
    (format('why_waiting(%L)', pg_temp.id('a2')), '{42501,1,1,1}'),
    (format('why_waiting(%L)', pg_temp.id('b2')), '{42501,RD003,RD003,RD003}'),
    (format('run_status(%L)', :'run_id'), '{42501,RD003,RD003,RD003}'),
    (format('skip(%L)', pg_temp.id('b1')), '{42501,42501,RD003,RD003}'),
    ($$pause_lane('r', 'b')$$, '{42501,42501,RD007,RD007}'),
    ($$resume_lane('r', 'b')$$, '{42501,42501,RD007,RD007}'),
    ($$start_run('redrive', '{"queue": "r", "lane": "b"}')$$, '{42501,42501,RD007,RD007}'),
    ($$set_lane('r', 'b', '{}')$$, '{42501,42501,42501,RD007}')
) c (call, answers);
-- The redrive of a lane leaves cancelled tasks out.
update rdq.dead set reason = 'PERMANENT' where task_id = pg_temp.id('a1');
select is(
  pg_temp.as_role('rdq_test_operator', format(
    $$ select (rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"out_of_order": true, "slow_start": false}')).done
    from rdq.skip(%L), rdq.pause_lane('q', 'a'), rdq.resume_lane('q', 'a') $$,
    pg_temp.id('a1'))),
  '1', 'an operator acts on the lanes of its own queue');

select * from finish();
rollback;
