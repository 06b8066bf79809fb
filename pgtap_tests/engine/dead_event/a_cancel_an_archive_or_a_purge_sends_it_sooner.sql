begin;
\ir ../../helpers/dead_events.psql
select plan(17);

select pg_temp.order_fails() as id \gset
savepoint dead;
select rdq.cancel(:'id');
select is(pg_temp.refunds(), 'CANCELLED', 'a cancel sends the event');
select rdq.purge(:'id');
select is(pg_temp.refunds_after('4 days'), 'CANCELLED', 'and nothing sends it again');

rollback to dead;
select pg_temp.refunds_after('6 minutes'), pg_temp.start(), rdq.cancel(:'id');
select is(pg_temp.refunds(), 'CANCELLED', 'so does the cancel of a probe');

rollback to dead;
select rdq.archive(:'id');
select is(pg_temp.refunds(), 'EXHAUSTED', 'an archive sends it');
select rdq.restore(:'id');
select is(pg_temp.calls_after_return(), 0, 'so recovery leaves the restored letter');
select is(w.detail ->> 'kind', 'announced', 'and why says so') from rdq.why(:'id') w where w.code = 'not_recovering';
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'it gets no second event');

rollback to dead;
select rdq.envelope(:'id') as envelope \gset
select rdq.purge(:'id');
select is(pg_temp.refunds(), 'EXHAUSTED', 'a purge sends it');
select rdq.import_tasks(jsonb_build_array(:'envelope'::jsonb));
select is(pg_temp.calls_after_return(), 0, 'so recovery leaves the letter after an import');
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'which sends no event');

rollback to dead;
select rdq.start_run('archive', '{"queue": "q"}');
select is(pg_temp.refunds(), 'EXHAUSTED', 'a run that archives sends it');

rollback to dead;
select rdq.start_run('purge', '{"queue": "q"}');
select is(pg_temp.refunds(), 'EXHAUSTED', 'and one that purges');

rollback to dead;
select rdq.stop_recovery('q', pg_temp.cause('http.502')), rdq.alter_queue('q', '{"keep_dead": "1 hour"}');
select is(pg_temp.refunds_after('2 hours'), 'EXHAUSTED', 'and retention');

rollback to dead;
select rdq.erase_many(array[:'id']::uuid[]);
select is(pg_temp.refunds_after('4 days'), '', 'an erasure deletes the event with the task');

rollback to dead;
select rdq._receive(rdq._take_out(array[:'id']::uuid[]));
select is(pg_temp.refunds(), '', 'a move to another node sends nothing');
savepoint moved;
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'the event moves along');
rollback to moved;
select is(pg_temp.calls_after_return(), 1, 'and recovery goes on there');

select * from finish();
rollback;
