begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(9);

create function pg_temp.found() returns text
language sql
return (select string_agg(d.finding, '; ') from rdq.doctor() d where d.subject = 'billing' and d.finding !~ '^[0-9]+ dead letter');

select pg_temp.out('a');
select is(pg_temp.found(), null, 'a letter within its window is fine');
select pg_temp.pass('16 minutes');
select matches(pg_temp.found(), '^a message was sent back 1. minutes ago, and the window is 5 minutes, but nobody settles it: no intake was seen',
  'long after it, the intake is missing');
select rdq.source_seen('billing', 'kafka', true, '5 minutes', '1 hour');
select matches(pg_temp.found(), 'nobody settles it: its consumer is not running', 'or the consumer');
select pg_temp.settle();
select pg_temp.take('a2', pg_temp.marker('a', 2));
select matches(pg_temp.found(), '^the window of 5 minutes is too short: .* up to 1. minutes after it was sent$', 'a late failure is told');
select rdq.source_seen('billing', 'kafka', true, '1 hour', '1 hour');
select is(pg_temp.found(), null, 'until the window is long enough');
select rdq.redrive(pg_temp.id('a2'));
select pg_temp.pass('6 minutes');
select matches(pg_temp.found(), '^1 task is due to go back to the broker, the oldest for . minutes, and no intake was seen for . minutes$',
  'due letters need an intake, and no runner');
select rdq.source_seen('billing', 'kafka', true, '1 hour', '1 hour');
select matches(pg_temp.found(), 'though an intake runs: the broker may be down$', 'and a broker');
select rdq.cancel(pg_temp.id('a2'));
select pg_temp.take('b', jsonb_build_object('id', gen_random_uuid()), 'b');
select matches(pg_temp.found(), '^letters arrive without an identity', 'random ids are told');
select pg_temp.pass('25 hours');
select is(pg_temp.found(), null, 'for a day');

select * from finish();
rollback;
