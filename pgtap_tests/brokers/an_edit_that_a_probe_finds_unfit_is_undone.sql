begin;
\ir ../helpers/recovery.psql
select no_plan();

select rdq.submit('q', 'h', '{}'::text, error => '{"class": "PERMANENT"}') as id \gset
select rdq.redrive(:'id', patch => '{"n": 2}');
select pg_temp.down(503, more => '{"type": "Rejected"}'), pg_temp.work(), pg_temp.tick(), pg_temp.pass('10 minutes'), pg_temp.tick();
select c.claim_token from rdq.claim('{q}', 'intake', 1) c \gset
-- As if the probe were that of a source.
select rdq.create_queue('s'), rdq.source_seen('s', 'kafka', true, '5 minutes', '1 hour');
update rdq.source set queue = 'q';
select rdq.fail(:'id', :'claim_token', 'DoesNotFit', error_class => 'PERMANENT');
select is(a.extra, 'probe', 'the probe is the first to meet the schema') from rdq.attempt a where a.error_type = 'DoesNotFit';
select is(rdq.payload_text(:'id'), '{}', 'and the edit is undone');

select * from finish();
rollback;
