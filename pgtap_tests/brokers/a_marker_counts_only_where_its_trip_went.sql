begin;
\ir ../helpers/common.psql
\ir ../helpers/consumer.psql
select plan(34);

create function pg_temp.failed_in(consumer text, destination text, summary jsonb default '{}') returns jsonb
language sql
return jsonb_build_object('consumer', consumer, 'destination', destination, 'summary', summary)
  || '{"keeps_marker": true, "error": {"type": "Timeout"}}';

-- Takes in a letter with the marker of "a". Returns what has become of both, and undoes it.
create function pg_temp.fate(more jsonb, payload bytea default 'invoice') returns text
language plpgsql
as $$
declare
  fate text;
begin
  fate := pg_temp.take('next', pg_temp.marker('a', 2) || more, payload);
  fate := pg_temp.status_of(pg_temp.id('a')) || ', ' || fate;
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return fate;
end
$$;

\set inherited 'IN_FLIGHT, new PENDING'
\set doubted 'PENDING, new DEAD'
select pg_temp.failed_in('invoices', 'invoices') as invoices \gset
savepoint empty;

select pg_temp.out('a');
select is(pg_temp.fate(pg_temp.failed_in(c.consumer, c.destination, '{"source": "dead"}'), c.payload::bytea), c.fate, c.what)
from (
  values
    ('invoices', 'invoices', 'invoice', :'inherited', 'the next stage leaves the trip alone, and has its own retries'),
    ('invoices', 'invoices', 'body', :'inherited', 'also if it got the same body'),
    ('orders2', 'orders2', 'body', :'inherited', 'or has a similar name'),
    ('_orders', '_orders', 'body', :'inherited', 'even but for an underscore'),
    ('orders-waiting', 'orders-waiting', 'body', :'inherited', 'or one that only begins like a delay'),
    ('invoices', 'invoices.retry', 'body', :'inherited', 'or returns to a retry topic'),
    ('invoices-retry', 'invoices', 'body', :'inherited', 'or failed in one'),
    ('orders-paid-retry', 'orders-paid-retry', 'invoice', :'inherited', 'or both'),
    ('invoices', null, 'invoice', 'IN_FLIGHT, new DEAD', 'one that is not in return_to is only kept'),
    ('orders', 'orders', 'invoice', :'doubted', 'the marker counts where the trip went'),
    ('pen', 'orders', 'invoice', :'doubted', 'and in what return_to maps there'),
    ('orders-retry-5000', 'orders-retry-5000', 'invoice', :'doubted', 'and in its retry topic'),
    ('DELAY.30s.orders', null, 'invoice', :'doubted', 'even one that is not in return_to'),
    ('retry_orders', null, 'invoice', :'doubted', 'or is written with an underscore'),
    ('retry_5m', null, 'invoice', :'doubted', 'or is shared'),
    ('billingRetry', null, 'body', :'doubted', 'or has another name and the same body'),
    ('dead', null, 'invoice', :'doubted', 'and if the intake knows only the dead-letter queue'),
    (null, null, 'invoice', :'doubted', 'or nothing')
) c (consumer, destination, payload, fate, what);
select is(pg_temp.fate(pg_temp.failed_in('orders', 'orders', '{"group": "audit"}') || '{"likeness": "audit"}', 'body'), :'doubted',
  'what another group got from the same trip is a copy');

select pg_temp.take('unlisted', pg_temp.marker('a', 2) || pg_temp.failed_in('invoices', null));
select is(s.strangers, 0::bigint, 'a later stage casts no doubt on a redrive') from rdq.source s;
select pg_temp.pass('6 minutes'), pg_temp.settle();
select is(pg_temp.fate(:'invoices'), 'SUCCEEDED, new PENDING', 'and takes no success back');

select rdq.create_queue('mail', '{"recover": true}'), rdq.source_seen('mail', 'kafka', true, '5 minutes', '1 hour');
select rdq.take_in('mail', jsonb_build_array(pg_temp.letter(n, pg_temp.marker('a', 2) || pg_temp.failed_in(n, n))), '{body}', '{origin}')
from unnest('{invoices,orders}'::text[]) n;
select is(t.headers ->> 'rdq_recovery', 'allowed', 'it recovers in another source') from rdq.task t where t.id = pg_temp.id('invoices');
select is(t.headers ->> 'rdq_recovery', 'copy', 'where a copy is still a copy') from rdq.task t where t.id = pg_temp.id('orders');
rollback to empty;

select pg_temp.out('a', confirm => false);
select is(pg_temp.fate(:'invoices'), :'inherited', 'it may overtake the confirm');
select rdq.origins(array[l.task_id], array[l.claim_token], array[pg_temp.letter('', :'invoices')]) from rdq.lease l;
select is(pg_temp.fate(:'invoices', 'body'), 'PENDING, returned PENDING', 'and so may a comeback after return_to has changed');
rollback to empty;

\set nats '{"broker": "nats", "group": "bank", "subject": "placed"}'
select pg_temp.take('a', jsonb_build_object('summary', :'nats'::jsonb)), rdq.redrive(pg_temp.id('a')), pg_temp.send();
select is(pg_temp.fate(pg_temp.failed_in(c.stream, c.stream, :'nats' || c.summary::jsonb) || '{"likeness": "other"}'), c.fate, c.what)
from (
  values
    ('orders', '{"group": "mail", "subject": "paid"}', :'inherited', 'one stream may hold two stages'),
    ('orders', '{"group": "again", "subject": "placed.retry"}', :'doubted', 'or retries'),
    ('orders', '{"subject": "paid"}', :'doubted', 'one consumer is one stage'),
    ('mirror', '{"group": "mail"}', :'doubted', 'a mirror has a copy'),
    ('orders', '{"broker": "redis"}', :'inherited', 'the same name at another broker is another place')
) c (stream, summary, fate, what);
rollback to empty;

select pg_temp.out('a'), pg_temp.take('b', pg_temp.marker('a', 2) || :'invoices');
select rdq.retry_now(pg_temp.id('b')), pg_temp.send(destination => 'invoices');
select is(pg_temp.take('c', pg_temp.marker('b', 2) || pg_temp.failed_in('mails', 'mails')), 'new PENDING', 'a third stage is retried too');
select rdq.retry_now(pg_temp.id('c')), pg_temp.send(destination => 'mails');
select is(pg_temp.take('d', pg_temp.marker('c', 2) || pg_temp.failed_in('orders', 'orders')), 'new DEAD', 'but no rule closes a circle');
select is(t.headers ->> 'rdq_recovery', 'copy', 'nor does recovery') from rdq.task t where t.id = pg_temp.id('d');
select is(count(*), 3::bigint, 'and no stage is repeated for it') from rdq.lease;

select * from finish();
rollback;
