begin;
\ir ../../helpers/recovery.psql
select plan(12);

create function pg_temp.add(handler text, run_at timestamptz default null) returns uuid
return rdq.submit('q', handler, handler, dedupe_key => 'k', run_at => run_at);

create function pg_temp.reimport() returns void
language plpgsql
as $$
declare
  envelopes constant jsonb[] := array(select rdq.envelope(t.id) from rdq.task t order by t.created_at);
begin
  truncate rdq.task, rdq.due, rdq.dedupe;
  perform rdq.import_tasks(to_jsonb(envelopes), allow_pending => true);
end
$$;

savepoint empty;
select pg_temp.add('refund', now() + '1 day'), pg_temp.add('refund'), pg_temp.add('remind');
select pg_temp.reimport();
select is(count(*), 3::bigint, 'what submits have stored under one key can be imported') from rdq.dedupe;
select is(count(*), 1::bigint, 'of two handlers, one runs at a time') from rdq.claim('{q}', 'w', 10);

rollback to empty;
select pg_temp.down(), pg_temp.add('refund') as refund \gset
select pg_temp.work(), pg_temp.up(), pg_temp.pass('1 second');
savepoint dead;
select pg_temp.add('remind'), pg_temp.add('refund', now() + '1 day');
select is(count(*), 0::bigint, 'why blames neither another handler nor a later task')
from rdq.why(:'refund') w where w::text ~ 'dedupe key';
savepoint others;
select lives_ok(format('select rdq.redrive(%L)', :'refund'), 'and they do not block a redrive');
rollback to others;
select throws_ok(format('select rdq.redrive(%L, to_handler => %L)', :'refund', 'remind'), 'RD008', null,
  'the handler counts that the letter is sent to');
select pg_temp.add('refund') as twin \gset
select throws_ok(format('select rdq.redrive(%L)', :'refund'), 'RD008', null, 'a task of its handler for now blocks it');
select is(count(*), 1::bigint, 'and why names that one') from rdq.why(:'refund') w where w::text ~ :'twin';

rollback to dead;
select pg_temp.down(), pg_temp.add('remind') as remind \gset
select pg_temp.work();
select from rdq.start_run('redrive', '{"queue": "q"}');
select is(count(*), 2::bigint, 'a run sends a letter of each handler') from rdq.dedupe;

rollback to dead;
select pg_temp.add('remind');
select pg_temp.work();
select ok(not rdq._is_superseded(:'refund'), 'a success of another handler supersedes nothing');
savepoint reminded;
select pg_temp.pass('10 minutes'), pg_temp.tick(), pg_temp.work() from generate_series(1, 3);
select is(pg_temp.status_of(:'refund'), 'SUCCEEDED', 'so recovery delivers the letter');
rollback to reminded;
update rdq.key_end set key_hash = substr(key_hash, 1, 8);
select ok(rdq._is_superseded(:'refund'), 'what 0.8.0 has superseded stays so');
rollback to reminded;
select pg_temp.add('refund');
select pg_temp.work();
select ok(rdq._is_superseded(:'refund'), 'a success of its own handler does');

select * from finish();
rollback;
