begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(29);

-- Returns how many messages were sent, and what the cause says.
create function pg_temp.fate(more jsonb) returns text
language plpgsql
as $$
declare
  fate text;
begin
  perform pg_temp.lose('m', 1, more);
  fate := pg_temp.live(10);
  fate := concat_ws(' ', fate, pg_temp.left_out());
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return fate;
end
$$;

savepoint empty;
select is(pg_temp.fate(c.more::jsonb), c.fate, c.more)
from (
  values
    ('{}', '1'),
    ('{"keeps_marker": false}', '0 that rdq might not recognise if they failed again'),
    ('{"marker": "of another"}', '0 that may be copies of a message that rdq sent'),
    ('{"may_differ": true}', '0 that may lack fields of a record that rdq could not read'),
    ('{"destination": null}', '0 that have no destination in return_to'),
    ('{"fans_out": true}', '1'),
    ('{"expires_at": 1}', '0 that are past their expiry'),
    ('{"expires_at": 1e30}', '1'),
    ('{"error": {"class": "PERMANENT"}}', '0 whose error is PERMANENT'),
    ('{"error": {"type": "expired"}}', '0 that expired or were terminated'),
    ('{"error": {"type": "terminated"}}', '0 that expired or were terminated')
) c (more, fate);

select matches(
  pg_temp.fate(jsonb_build_object('keeps_marker', false, 'locator', '{"offset": 1}'::jsonb, 'summary', to_jsonb(c) - 'is_sent')),
  case when c.is_sent then '^1$' else '^0 that rdq might not recognise' end, format('a locator, and a record that is %L', c.record)
)
from (
  values ('read', true), ('unavailable', true), ('gone', false), ('forbidden', false), ('different', false), (null, false)
) c (record, is_sent);

select rdq.alter_queue('billing', '{"keep_dead": "2 days"}'), pg_temp.pass('5 days');
select matches(pg_temp.fate(pg_temp.ago('4 days')), '^0 .* too long ago', 'an old backlog stays old, however it is dated');
rollback to empty;

update rdq.recovery_queue set since = date_trunc('second', since) + interval '0.9 seconds';
select is(pg_temp.fate(jsonb_build_object('failed_at', floor(extract(epoch from since)))), '1', 'a broker may round a time down')
from rdq.recovery_queue;
rollback to empty;

select pg_temp.lose('m', 1);
update rdq.task set headers = headers - 'rdq_recovery';
select is(pg_temp.live(10), 0, 'nothing is known of a letter that an earlier release has stored');
rollback to empty;

select pg_temp.lose('m', 1), pg_temp.live(10, locator => '{}');
select rdq.sighted('billing', array[pg_temp.id('m1')], '{2}', '{true}', '{false}');
select is(pg_temp.live(30), 0, 'a message that may have been handled is not repeated');
rollback to empty;

select pg_temp.lose('m', 3), pg_temp.lose('retried', 1, '{"error": {"type": "Timeout"}}');
select is(pg_temp.live(30, fans_out => true), 0, 'neither recovery nor a rule sends to a group that has joined since');
select rdq.redrive(pg_temp.id('m1'));
select is(pg_temp.live(20, fails => '.', fans_out => true), 1, 'a redrive does, once');
select is(pg_temp.live(30), 4, 'all heal when the group has gone');
rollback to empty;

select pg_temp.out('first', 'a common start');
\set timeout '{"error": {"type": "Timeout"}}'
select is(pg_temp.take(c.more, :'timeout' || c.more::jsonb, 'a common start, and more'), c.outcome, 'begins like one that is out: ' || more)
from (
  values ('{}', 'new DEAD'), ('{"keeps_marker": true}', 'new PENDING'), ('{"locator": {"offset": 1}}', 'new PENDING')
) c (more, outcome);
rollback to empty;

select pg_temp.out('first'), pg_temp.pass('6 minutes'), pg_temp.settle();
select is(t.status, 'DEAD', 'a consumer may have dropped the marker before the broker wrote its late letter')
from rdq.take_in('billing', jsonb_build_array(pg_temp.letter('again', :'timeout') || '{"keeps_marker": true}'), '{body}', '{other}') t;
rollback to empty;

select rdq.source_seen('billing', 'kafka', false, '5 minutes', '1 hour');
select pg_temp.lose('m', 1, '{"keeps_marker": false, "destination": null}'), rdq.tick(), pg_temp.pass('1 minute'), rdq.tick();
select is(count(*), 1::bigint, 'a worker needs neither a marker nor a destination') from rdq.claim('{billing}', 'worker', 10);

select * from finish();
rollback;
