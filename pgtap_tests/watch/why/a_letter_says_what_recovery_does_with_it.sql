begin;
\ir ../../helpers/recovery.psql
\ir ../../helpers/why.psql
select plan(28);

-- engine/dead_event tests what a held event adds.
select rdq.alter_queue('q', '{"on_dead": null}');

select pg_temp.down(503), pg_temp.lose('a', 12);
select is(pg_temp.why('a1'), 'recovering, dead/attended', 'recovery comes before the death');
select is(pg_temp.next_attempt_at('a1'), next_probe_at, 'the next attempt is the next probe') from rdq.recoveries();
select doesnt_match(pg_temp.summary('a1'), 'only if you|latest error', 'it needs no redrive, and has one error');

select rdq.pause_queue('q', 'deploy');
select matches(pg_temp.summary('a1'), '^Its queue is paused [(]deploy[)], so recovery does not', 'a pause holds it');
select doesnt_match(pg_temp.summary('a1'), 'keeps trying', 'and nothing says otherwise');
select is(pg_temp.next_attempt_at('a1'), null, 'nobody knows for how long');
select rdq.resume_queue('q'), rdq.pause_lane('q', 'a', until => now() + '1 hour');
select is(pg_temp.why('a1'), 'recovery_paused/lane, dead/attended', 'so does that of its lane');
select is(pg_temp.next_attempt_at('a1'), now() + '1 hour', 'until its end');
select rdq.resume_lane('q', 'a'), rdq.stop_recovery('q', fingerprint) from rdq.recoveries();
select is(pg_temp.why('a1'), 'recovery_stopped, dead/attended', 'and a stop');
select rdq.resume_recovery('q', fingerprint) from rdq.recoveries();

select clock.skip('3 hours');
select is(pg_temp.why('a1'), 'no_runner, recovering/due, dead/attended', 'a probe needs a worker');
select pg_temp.down(401, more => '{"message": "bad key"}'), pg_temp.live('1 minute');
select matches(pg_temp.summary(name), 'latest error is another: http.401: bad key.*credentials or billing',
  'each letter has the error of the last probe')
from unnest('{a1,a2}'::text[]) name;

select run_id from rdq.start_run('redrive', '{"queue": "q"}', '{"slow_start": true}') \gset
select rdq.pause_run(:'run_id');
select matches(pg_temp.why(n.name), '^in_run/stopped, recovery_paused/run, dead/attended', 'a run holds what is left')
from rdq.dead d join named n on n.id = d.task_id limit 1;
select rdq.cancel_run(:'run_id'), pg_temp.work();

-- Why recovery does not send a letter.
create function pg_temp.left_out(name text) returns text
language sql
return (select detail ->> 'kind' from rdq.why(pg_temp.id(name)) where code in ('not_recovering', 'recovery_undecided'));

select pg_temp.live('4 days'), pg_temp.up();
select is(pg_temp.left_out('a1'), 'old', 'it has given it up');
select pg_temp.down(422, 'b'), pg_temp.lose('b');
select is(pg_temp.why('b1'), 'dead, not_recovering/permanent', 'its error is final');
select pg_temp.down(404, 'c2'), pg_temp.lose('c'), pg_temp.put('c'), pg_temp.work();
select is(pg_temp.left_out('c2'), 'unread', 'no tick has read a 404');
select pg_temp.tick();
select is(pg_temp.left_out('c2'), 'doubtful', 'then it is in doubt');
select pg_temp.lose('c'), pg_temp.live('6 minutes');
select is(pg_temp.left_out('c2'), 'own_refusal', 'until a success shows that it is the task''s own');
select pg_temp.put('d'), pg_temp.start(lease => '1 minute'), pg_temp.live('2 minutes');
select is(pg_temp.left_out('d1'), 'vanished', 'it may crash workers');
select pg_temp.down(503, 'e'), pg_temp.lose('e', 2);
select rdq.cancel(pg_temp.id('e1'));
select is(pg_temp.left_out('e1'), 'cancelled', 'it was cancelled');
select rdq.submit('q', 'h', 'earlier', dedupe_key => 'k'), pg_temp.work();
select rdq.submit('q', 'h', 'k2', dedupe_key => 'k');
select is(pg_temp.why('earlier'), 'superseded/live, dead/attended', 'a newer task has its key');
select pg_temp.work();
select is(pg_temp.why('earlier'), 'superseded, dead', 'or had it');
select rdq.alter_queue('q', '{"recover": null}'), pg_temp.live('1 second', 2);
select is(pg_temp.left_out('e2'), 'off', 'the setting is off');
select rdq.alter_queue('q', '{"recover": true, "lane_order": "strict", "lane_on_dead": "park"}');
select is(pg_temp.left_out('earlier'), 'before_setting', 'or was off');
select is(pg_temp.left_out('e2'), 'skipped', 'its strict lane does not wait for it');
select pg_temp.down(503, 'f'), pg_temp.down(422, 'g'), pg_temp.lose('f g', 2);
select is(pg_temp.why('f2'), 'recovering, parked/attended', 'a parked letter recovers with its head');
select is(pg_temp.why('g2'), 'parked/behind, not_recovering/head', 'or stays with it');
select rdq.archive(pg_temp.id('b1'));
select is(pg_temp.why('b1'), 'archived', 'the archive is reason enough');

select * from finish();
rollback;
