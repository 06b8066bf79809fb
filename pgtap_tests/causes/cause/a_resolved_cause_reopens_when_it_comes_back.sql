begin;
\ir ../../helpers/deaths.psql
select plan(7);

create temporary view shown as select concat_ws(' ', n.state, n.reopened_in) as state from rdq.cause_notes() n;

select pg_temp.die('a', 1, 'v12'), pg_temp.die('a', 1, null);
select rdq.note_cause('a', :'cause', resolved_in => 'v13');
select pg_temp.die('a', 1, 'v12'), pg_temp.die('a', 1, null), pg_temp.die('b', 1, 'v13'), pg_temp.die('a', 1, 'v13', 'F');
select is(state, 'RESOLVED', 'not by stragglers, other queues or other causes') from shown;
select pg_temp.die('a', 1, 'v13');
select is(state, 'REOPENED v13', 'but under the version with the fix') from shown;
select rdq.start_run('purge', '{"queue": "a"}'), rdq.tick(), rdq.note_cause('a', :'cause', note => 'again');
select is(state, 'REOPENED v13', 'which no purge, tick or new text hides') from shown;
select rdq.note_cause('a', :'cause', resolved_in => 'v13');
select is(state, 'RESOLVED', 'it can be resolved again') from shown;
select pg_temp.die('a', 1, 'v14');
select is(state, 'REOPENED v14', 'a later version reopens it too') from shown;
select rdq.note_cause('a', :'cause', 'RESOLVED'), pg_temp.die('a', 1, 'v12');
select is(state, 'REOPENED v12', 'resolved without a version, every death does') from shown;
select rdq.note_cause('a', :'cause', 'ACKNOWLEDGED'), pg_temp.die('a', 1, 'v15');
select is(state, 'ACKNOWLEDGED', 'an acknowledged cause may go on') from shown;

select * from finish();
rollback;
