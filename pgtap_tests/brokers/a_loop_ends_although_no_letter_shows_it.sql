begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(12);

-- The consumer publishes what matches anew, with another body and key and without headers, and then its broker dead-letters that.
-- Returns how many messages it has got before rdq fell silent.
create function pg_temp.echo(bodies text default '.', more jsonb default '{}', takes integer default 0) returns integer
language plpgsql
as $$
declare
  before constant integer := (select count(*) from got);
  silences integer := 0;
  message record;
begin
  while silences < 3 and (select count(*) from got) < before + 70 loop
    silences := case pg_temp.live(10, step => 10) when 0 then silences + 1 else 0 end;
    perform pg_temp.live(takes, step => takes) where takes > 0;
    for message in update got set returns_at = null where body ~ bodies and returns_at is not null returning got.* loop
      perform pg_temp.lose(message.body, 1, more || jsonb_build_object('likeness', message.place));
    end loop;
  end loop;
  return (select count(*) from got) - before;
end
$$;

\set timeout '{"error": {"type": "Timeout"}}'
savepoint empty;
select pg_temp.lose('m', 1);
select is(pg_temp.echo(), 20, 'recovery sends it twenty times');
select matches(pg_temp.left_out(), '^that may be in a loop', 'then it is kept, and its cause says why');
select rdq.redrive(task_id) from rdq.dead;
select pg_temp.live(10), pg_temp.lose('other', 1);
select is(pg_temp.live(20), 1, 'after its redrive, the next letter recovers');
rollback to empty;

select pg_temp.lose('m', 1);
select is(pg_temp.echo(takes => 120), 20, 'so if the consumer takes longer than the window and retry_within');
rollback to empty;

select pg_temp.lose('m', 3, :'timeout');
select is(pg_temp.echo(more => :'timeout'), 60, 'so for each of several, and under a rule');
select is(count(*), 3::bigint, 'none is lost') from rdq.dead;
rollback to empty;

select pg_temp.lose('m', 1), pg_temp.live(10);
update rdq.task set headers = headers || '{"rdq_round": "19"}';
savepoint last_round;
select pg_temp.lose('outage', 30), pg_temp.live(60);
select is(count(*), 1::bigint, 'a trip has one successor, so the rest of an outage heals') from rdq.dead;
rollback to last_round;

select pg_temp.pass('1 day'), pg_temp.lose('later', 1);
select is(pg_temp.live(20), 1, 'after a quiet day a letter follows no trip');
rollback to last_round;

select pg_temp.lose('elsewhere', 1, '{"destination": "refunds"}'), pg_temp.live(10, fails => '.');
select pg_temp.lose('next', 1), pg_temp.live(60);
select is(count(*), 0::bigint, 'nor does one of another destination, or of one that was seen to return a message') from rdq.dead;
rollback to empty;

select rdq.alter_queue('billing', '{"recover": false}');
select pg_temp.lose('m', 1, :'timeout'), pg_temp.live(15, locator => '{"partition": 0, "offset": 7}');
select rdq.sighted('billing', array[pg_temp.id('m1')], '{2}', '{true}', '{true}'), pg_temp.pass('6 minutes');
select rdq.settle_read('billing', 'orders', clock_timestamp());
select is(pg_temp.take(c.place, :'timeout' || jsonb_build_object('locator', c.place::jsonb), 'rewritten'), c.outcome, c.what)
from (
  values
    ('{"partition": 1, "offset": 7}', 'new PENDING', 'without recover: a letter that names another record is retried'),
    ('{"partition": 0, "offset": 7}', 'late DEAD', 'one that names the record of a presumed success gets no new budget')
) c (place, outcome, what);
select is(pg_temp.story('m1'), 'FAILED Timeout, SUCCEEDED late FAILED', 'and takes that success back');

select * from finish();
rollback;
