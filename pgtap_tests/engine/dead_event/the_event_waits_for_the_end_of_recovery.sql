begin;
\ir ../../helpers/dead_events.psql
select plan(22);

savepoint empty;
select pg_temp.order_fails() as id \gset
savepoint dead;
select is(pg_temp.refunds(), '', 'a letter that recovery may take has no event yet');
select is(pg_temp.kinds_said(), 'new_cause', 'but on_event hears of it');
select is((w.detail ->> 'until')::timestamptz, d.dead_at + '72 hours', 'why says until when the event is held')
from rdq.why(:'id') w, rdq.dead d where w.code = 'event_held';
select is(pg_temp.refunds_after('71 hours'), '', 'it is held for all of within');
select is(pg_temp.refunds_after('2 hours'), 'EXHAUSTED', 'and then sent');
select is(pg_temp.refunds_after('4 days'), 'EXHAUSTED', 'once');
select is_empty(format($$select from rdq.why(%L) where code = 'event_held'$$, :'id'), 'and why is silent about it');

rollback to dead;
select rdq.stop_recovery('q', pg_temp.cause('http.502'));
select is(pg_temp.refunds_after('1 hour'), '', 'stopping the recovery sends nothing early');
select rdq.alter_queue('q', '{"recover": false}');
select is(pg_temp.refunds_after('1 hour'), '', 'nor does turning it off');
select is(pg_temp.refunds_after('71 hours'), 'EXHAUSTED', 'the event comes at its time');

rollback to dead;
select rdq.alter_queue('q', '{"recover": {"within": "5 days"}}');
select is(pg_temp.refunds_after('4 days'), '', 'a longer within holds it longer');
select is(pg_temp.refunds_after('25 hours'), 'EXHAUSTED', 'up to the new end');

rollback to dead;
select rdq.alter_queue('q', '{"recover": {"within": "1 hour"}}');
select is(pg_temp.refunds_after('61 minutes'), 'EXHAUSTED', 'a shorter one sends it sooner');

rollback to dead;
select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "other"}}'), pg_temp.refunds_after('73 hours');
select is(pg_temp.told('other'), 'dead http.502', 'it goes to the target that is set by then');

rollback to dead;
select rdq.alter_queue('q', '{"on_dead": null}'), pg_temp.refunds_after('73 hours');
select rdq.alter_queue('q', '{"on_dead": {"queue": "r", "handler": "dead"}}');
select is(pg_temp.refunds_after('1 hour'), '', 'or nowhere');

rollback to dead;
select pg_temp.refunds_after('71 hours 59 minutes 50 seconds');
select task_id, claim_token from rdq.claim('{q}', 'tester') \gset
select is(pg_temp.refunds_after('15 seconds'), '', 'a probe that runs when the time ends holds the event');
savepoint running;
select rdq.complete(:'task_id', :'claim_token');
select is(pg_temp.refunds_after('1 second'), '', 'its success drops it');
rollback to running;
select rdq.report(array[:'task_id']::uuid[], array[:'claim_token']::uuid[], array(select failure from outage));
select is(pg_temp.refunds_after('1 second'), 'EXHAUSTED', 'its failure sends it');

rollback to empty;
select pg_temp.order_fails(give_up_at => clock_timestamp() + '1 hour');
select is(pg_temp.refunds_after('59 minutes') || pg_temp.refunds_after('2 minutes'), 'EXHAUSTED', 'a deadline ends it');

rollback to empty;
select pg_temp.down(422), pg_temp.order_fails();
select is(pg_temp.refunds(), 'PERMANENT', 'a letter that recovery never takes has its event at once');

rollback to empty;
select rdq.alter_queue('q', '{"ambiguous_attempts": 1}'), pg_temp.down(500), pg_temp.order_fails();
select is(pg_temp.told('dead'), 'dead http.500', 'as has one that is in doubt under the 1');

rollback to empty;
select pg_temp.order_fails(), pg_temp.down(422), pg_temp.live('6 minutes');
select is(pg_temp.refunds() || '/' || pg_temp.refunds_after('4 days'), 'PERMANENT/PERMANENT', 'or whose probe is final');

select * from finish();
rollback;
