begin isolation level read committed;
\ir ../../helpers/events.psql
\ir ../../helpers/erasure.psql
\ir ../../helpers/roles.psql
select plan(27);

select pg_temp.create_role(c, '{q}') from unnest('{viewer,operator}'::text[]) c;
savepoint empty;
select from rdq.submit('q', 'h', '{}'::json);
select task_id as id, claim_token as token from pg_temp.claim_one('q') \gset
select from rdq.save_checkpoint(:'id', :'token', '{"after": "kim@shop.example"}');
savepoint running;

-- A task that snoozes moves to another node.
select from rdq.snooze(:'id', :'token', '1 hour');
select rdq.envelope(:'id') as before \gset
select rdq._take_out(array[:'id'::uuid]) as moved \gset
select is(pg_temp.copies(), '', 'a move leaves no checkpoint behind');
select from rdq._receive(:'moved');
select is(rdq.envelope(:'id'), :'before', 'and the task arrives as it was');
select is(a.asked_until, d.due_at, 'with the end of its snooze') from rdq.attempt a join rdq.due d using (task_id);
select pg_temp.pass('61 minutes');
select claim_token as next from pg_temp.claim_one('q') \gset
select is(rdq.load_checkpoint(:'id', :'next') ->> 'after', 'kim@shop.example', 'it resumes there');
select from rdq.snooze(:'id', :'next', '1 hour');
select is(rdq.envelope(:'id') #>> '{attempts,1,detail,snoozes}', '2', 'and its snoozes go on counting');

-- A dead letter.
rollback to running;
select from rdq.fail(:'id', :'token', 'E', error_class => 'PERMANENT');
select from rdq.tick();
select is(pg_temp.copies(), 'saved_value', 'no event has the checkpoint');
select is(pg_temp.ids_of(), '{}', 'an unfinished task does not carry its terms');
select is(
  e.kept, jsonb_build_array(jsonb_build_object('kind', 'task', 'id', :'id', 'queue', 'q', 'found_in', 'checkpoint')),
  'and an erasure lists it as left'
) from rdq.erase_many('{}', '{kim@shop.example}') e;
select is(e.code is not distinct from 'RD004', c.asks, concat('the preview of ', c.options, c.payloads))
from (
  values ('{}'::jsonb, null::jsonb[], false), ('{"patch": {"a": 1}}', null, true), ('{"to_handler": "g"}', null, true),
    ('{}', '{1}', true)
) c (options, payloads, asks)
cross join pg_temp.error_of(format(
  $$select rdq.preview_run('redrive', '{}', %L, '{%s}', payloads => %L)$$, c.options, :'id', c.payloads
)) e;

select $$select s.hits #>> '{0,found_in}' from rdq.search('kim@shop') s$$ as search,
  format('select rdq.envelope(%L)::text', :'id') as export \gset
select is(pg_temp.as_role('rdq_test_operator', :'search'), 'checkpoint', 'a search finds a term in it');
select from rdq.alter_queue('q', '{"redact": ["$.card"]}');
select ok(
  coalesce(pg_temp.as_role(r, :'search'), '') = '' and e !~ 'kim' and e::jsonb -> 'withheld' = '["errors", "checkpoint"]',
  'neither a search nor an envelope shows it to ' || r
) from unnest('{rdq_test_viewer,rdq_test_operator}'::text[]) r, pg_temp.as_role(r, :'export') e;
select pg_temp.as_role('rdq_test_operator', :'export') as partial, rdq.envelope(:'id') as whole \gset
select from rdq.purge(:'id');
select is(pg_temp.copies(), '', 'a purge deletes it');
prepare import (jsonb) as select rdq.import_tasks(jsonb_build_array($1));
select throws_like(format('execute import(%L)', :'partial'), '%is redacted%', 'an export without it is refused');
select throws_ok(format('execute import(%L)', :'whole'::jsonb || c.change), c.code, null, 'so is ' || c.what)
from (
  values (jsonb_build_object('checkpoint', repeat('x', 65536)), 'RD006', 'one that is too large'),
    ('{"saved": {"checkpoint": {"saved_at": 1}}}', 'RD002', 'a wrong time')
) c (change, code, what);

-- A success.
rollback to running;
select from rdq._save_value(:'id', 'result', '["lee@shop.example"]', 1);
select from rdq.complete(:'id', :'token');
select rdq._receive(rdq._take_out(array[:'id'::uuid]) #- '{0,saved}');
select is(rdq.envelope(:'id') #>> '{saved,result,attempt_no}', '1', 'a result without an attempt is that of the last');
select is(pg_temp.ids_of(t), array[:'id'::uuid], 'a succeeded task carries ' || t)
from unnest('{kim@shop.example,lee@shop.example}'::text[]) t;
savepoint succeeded;
select from rdq.erase_many(pg_temp.ids_of());
select is(pg_temp.copies('@shop'), '', 'an erasure deletes both values');
rollback to succeeded;
select pg_temp.pass('2 days'), rdq.tick();
select is(pg_temp.copies('@shop'), '', 'and so does retention');

-- An id that is used again.
rollback to succeeded;
delete from rdq.attempt;
delete from rdq.task;
select from rdq.submit('q', 'h', 'x', task_id => :'id');
select claim_token as next from pg_temp.claim_one('q') \gset
select is(rdq.load_checkpoint(:'id', :'next'), null, 'a task inherits nothing from one that was deleted by hand');
update rdq.task set created_at = created_at + interval '1 day';
select from rdq.save_checkpoint(:'id', :'next', '1');
select is(rdq.load_checkpoint(:'id', :'next'), '1', 'and keeps its own if the clock is set back');
rollback to empty;
select rdq.set_checkpoint(rdq.submit('q', 'h', 'x', task_id => :'id', error => '{"class": "CANCELLED"}'), '1');
select from rdq.submit('q', 'h', 'x', task_id => :'id');
select is_empty('select from rdq.saved_value', 'a cancelled call that is replaced takes its checkpoint along');

select * from finish();
rollback;
