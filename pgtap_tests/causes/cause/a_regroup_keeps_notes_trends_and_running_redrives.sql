begin;

select rdq.create_queue('a'), rdq.create_queue('b');
select rdq.submit(q, 'h', 'x') from unnest('{a,a,a,a,a,b}'::text[]) q;
select rdq.fail(c.task_id, c.claim_token, 'E', 'status ' || (array[410, 410, 410, 422, 422])[c.place], error_class => 'PERMANENT')
from (select c.*, row_number() over () as place from rdq.claim('{a}', 'tester', 5) c) c;
select rdq.fail(c.task_id, c.claim_token, 'E', 'status 410', error_class => 'PERMANENT') from rdq.claim('{b}', 'tester') c;
select rdq.fingerprint('h', 'E', 'status 410') as gone, rdq.fingerprint('h', 'E', 'status 422') as invalid,
  '0123456789abcdef' as old \gset
select rdq.note_cause('a', :'invalid', note => 'its own');

-- As an earlier rule has stored them. One was purged since.
update rdq.dead set fingerprint = :'old';
update rdq.death_count set fingerprint = :'old';
select rdq.purge((select task_id from rdq.dead where queue = 'a' and message = 'status 410' limit 1));
select rdq.note_cause('a', :'old', 'ACKNOWLEDGED', note => 'mixed');

select plan(12);

select run_id from rdq.start_run('redrive', jsonb_build_object('queue', 'a', 'fingerprint', :'old'),
  '{"per_second": 0.01, "slow_start": false}') \gset
select results_eq($$ select regrouped from rdq.regroup('b') $$, '{1}'::bigint[], 'it keeps to its queue');
select count(*) as dead, count(*) filter (where message = 'status 410') as dead_gone from rdq.dead where queue = 'a' \gset

select * from rdq.regroup('a', max_rows => 2, reason => 'upgrade') \gset first_
select is(array[:first_examined, :first_regrouped, :first_skipped], '{2,2,0}', 'a call examines max_rows');
select results_eq(
  format('select regrouped, page from rdq.regroup(%L, %L)', 'a', :'first_page'),
  format('values (%s::bigint, null::text)', :dead - 2), 'the next goes on from there, and the last has no page');
select is_empty($$ select from rdq.dead where fingerprint <> rdq.fingerprint(handler, error_type, message) $$,
  'each dead letter has the fingerprint of today');
select is(
  (select jsonb_object_agg(name, count) from rdq.dead_letter_trends('{"queue": "a"}')),
  jsonb_build_object(:'gone', :dead_gone, :'invalid', :dead - :dead_gone, :'old', 5 - :dead),
  'their deaths have moved, and the others stay with the old cause');
select is(
  (select jsonb_object_agg(fingerprint, note) from rdq.cause_notes('a')),
  jsonb_build_object(:'gone', 'mixed', :'invalid', 'its own', :'old', 'mixed'),
  'a note is copied, and none is replaced or deleted');
select results_eq($$ select regrouped from rdq.regroup('a') $$, '{0}'::bigint[], 'a repetition changes nothing');
select results_eq(
  $$ select count(*), sum(affected)::bigint, max(reason) collate "default", min(after #>> '{moved,0,from}')
    from rdq.audit where action = 'regroup' and queue = 'a' $$,
  format($$ values (2::bigint, %s::bigint, 'upgrade', %L) $$, :dead, :'old'), 'each batch that changed something is audited');
select throws_ok($$ select rdq.regroup('nope') $$, 'RD001', null, 'an unknown queue is refused');
select throws_ok($$ select rdq.regroup('a', 'x') $$, 'RD002', null, 'so is a wrong page');
select throws_ok($$ select rdq.regroup('a', max_rows => 10001) $$, 'RD002', null, 'and too large a batch');

select rdq.alter_run(:'run_id', null);
select rdq.tick();
select is(array[r.matched, r.done], '{4,4}', 'a redrive of the old fingerprint still sends all that it has counted') from rdq.runs r;

select * from finish();
rollback;
