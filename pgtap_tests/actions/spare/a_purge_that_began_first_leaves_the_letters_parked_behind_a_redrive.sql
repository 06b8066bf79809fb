begin;
\ir ../../helpers/runs.psql
select plan(4);

-- Three lanes with a dead letter of junk, and then one whose dead head has five letters parked behind it.
select rdq.create_queue('s', '{"lane_order": "strict", "lane_on_dead": "park", "max_attempts": 1}');
select rdq.submit('s', 'junk', 'x'::text, lane => 'junk ' || n) from generate_series(1, 3) n;
select rdq.fail(c.task_id, c.claim_token, 'Junk') from rdq.claim('{s}', 'w', 10) c;
select rdq.submit('s', 'good', 'x'::text, lane => 'good') from generate_series(1, 6);
select rdq.fail(c.task_id, c.claim_token, 'Head') from rdq.claim('{s}', 'w', 10) c;
select count(*) from rdq.claim('{s}', 'w', 10);
select run_id as purge from rdq.start_run('purge', '{"queue": "s"}', max_tasks => 1) \gset
savepoint begun;

select is(matched, 6::bigint, 'the redrive of the head takes the parked letters along')
from rdq.start_run('redrive', '{"queue": "s", "error_type": "Head"}');
select rdq.advance_run(:'purge');
select is(array_agg(handler), array_fill('good'::text, '{6}'), 'and the purge leaves them') from rdq.tasks;

rollback to begun;
select rdq.redrive(d.task_id) from rdq.dead d where d.error_type = 'Head' and d.reason <> 'BEHIND';
select rdq.advance_run(:'purge');
select is(array_agg(handler), array_fill('good'::text, '{6}'), 'also behind a redrive of one task') from rdq.tasks;
select is(state, 'DONE', 'and it ends') from rdq.run_status(:'purge');

select * from finish();
rollback;
