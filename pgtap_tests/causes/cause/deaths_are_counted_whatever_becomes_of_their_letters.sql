begin isolation level read committed;
\ir ../../helpers/time.psql
\ir ../../helpers/deaths.psql
select plan(11);

select pg_temp.die('a', 3);
select is(array_agg(t.count), '{3}', 'before any tick') from rdq.dead_letter_trends() t;
select rdq.start_run('redrive', '{"queue": "a"}', '{"spread": "0", "slow_start": false}');
select rdq.report(array_agg(c.task_id), array_agg(c.claim_token), array_agg('{"type": "E", "class": "PERMANENT"}'::jsonb))
from rdq.claim('{a}', 'tester', 3, code_version => 'v1') c;
select is(array_agg(c.deaths order by c.deaths), '{1,1,1,3}', 'a batch writes one row') from rdq.death_count c;
select rdq.start_run('purge', '{"queue": "a"}');
select is(array_agg(t.count), '{6}', 'redriven, dead again, and purged') from rdq.dead_letter_trends() t;
select pg_temp.die('a', 10);
update rdq.death_count set first_at = now(), last_at = now();
select is(t.problems, null, 'a tick folds them') from rdq.tick(1) t;
select is(count(*), 5::bigint, 'but only so many') from rdq.death_count;
select is(array_agg(t.count), '{16}', 'which changes no answer') from rdq.dead_letter_trends() t;
select rdq.tick();
select is(array_agg(c.deaths), '{16}', 'in the end there is one row for the hour') from rdq.death_count c;
select pg_temp.pass('89 days');
select rdq.tick();
select is(array_agg(t.count), '{16}', 'it is kept') from rdq.dead_letter_trends('{"since": "-infinity"}', '1 day') t;
select pg_temp.pass('2 days');
select rdq.tick();
select is_empty('select * from rdq.death_count', 'for 90 days');
select lives_ok(format($$ select rdq.note_cause('a', %L, 'RESOLVED') $$, :'cause'), 'older dead letters can have a note');
select pg_temp.die('a', 1);
select rdq.start_run('purge', '{"queue": "a"}');
select rdq.drop_queue('a');
select is_empty('select queue from rdq.death_count union select queue from rdq.cause_note', 'both go with their queue');

select * from finish();
rollback;
