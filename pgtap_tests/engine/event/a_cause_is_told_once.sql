begin;
\ir ../../helpers/events.psql
select plan(9);

select pg_temp.die(50), pg_temp.die(2);
select rdq.tick();
select pg_temp.die();
select rdq.tick();
select is(pg_temp.told(), 'new_cause E', 'many deaths of one cause are one event');

select pg_temp.die(), pg_temp.die(error_type => 'F');
select rdq.tick();
select is(pg_temp.told(), 'new_cause E, new_cause F', 'another error is another event');

select rdq.create_queue('old'), pg_temp.die(queue => 'old', error_type => 'Old');
select rdq.tick();
select pg_temp.pass('91 days');
select rdq.tick();
select is_empty($$ select from rdq.outbox union all select from rdq.death_count $$, 'after 90 days, keys and counts are forgotten');
select rdq.alter_queue('old', '{"on_event": {"queue": "r", "handler": "late"}}');
select pg_temp.die(queue => 'old', error_type => 'Old'), pg_temp.die(queue => 'old');
select rdq.tick();
select is(pg_temp.told('late'), 'new_cause E', 'a dead letter from before the setting makes its cause known, in its queue only');

select rdq.alter_queue('q', '{"on_event": {"queue": "r", "handler": "back", "console_url": "http://c"}}');
select rdq.note_cause('q', pg_temp.cause(), resolved_in => 'v2');
select pg_temp.die(version => 'v1');
select rdq.tick();
select is(pg_temp.told('back'), '', 'a death under an old version does not reopen a resolved cause');

select pg_temp.die(3, version => 'v2'), pg_temp.die(version => 'v3');
select rdq.tick();
select is(pg_temp.told('back'), 'cause_returned E', 'deaths under newer ones do, once');
select is(e.body ->> 'url', format('http://c/causes/%s?queue=q', pg_temp.cause()), 'it links to the cause') from event e where e.handler = 'back';

select rdq.note_cause('q', pg_temp.cause(), 'RESOLVED');
select pg_temp.die(), pg_temp.die();
select rdq.tick();
select is(pg_temp.told('back'), 'cause_returned E, cause_returned E', 'and again once it was resolved again');
select is_empty($$ select from rdq.outbox where not sent $$, 'nothing is left waiting');

select * from finish();
rollback;
