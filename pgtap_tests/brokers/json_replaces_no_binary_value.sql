begin;
set local standard_conforming_strings = on;
\ir ../helpers/common.psql
\ir ../helpers/brokers.psql
select plan(10);

select pg_temp.take(l.name, '{"content_type": "application/octet-stream"}', l.payload)
from (
  values ('glue', '\x0300ff084555524f'::bytea), ('protobuf', '\x0a044555524f'), ('latin-1', '\x7b22e4223a317d'), ('text', 'oops')
) l (name, payload);

select alike((pg_temp.error_of(format(c.call, pg_temp.id(n.name)))).message, '%is binary%', n.name || ' takes no JSON')
from (values ('glue'), ('protobuf')) n (name), (
  values
    ($$ select rdq.redrive(%L, payload => '{"a": 1}'::jsonb) $$),
    ($$ select rdq.start_run('redrive', task_ids => array[%L::uuid], payloads => array['{}'::jsonb]) $$)
) c (call);
select is(r.status, 'PENDING', 'but bytes') from rdq.redrive(pg_temp.id('glue'), payload => '\x0300ff06455552'::bytea) r;
select is(r.status, 'PENDING', 'and JSON with its content type')
from rdq.redrive(pg_temp.id('protobuf'), payload => '{}'::jsonb, content_type => 'application/json') r;
select is(r.status, 'PENDING', n.name || ' can be mended')
from (values ('latin-1'), ('text')) n (name), rdq.redrive(pg_temp.id(n.name), payload => '{}'::jsonb) r;

update rdq.source set broker = 'kafka';
select pg_temp.take('raw', '{"summary": {"undecoded": "no schema 7", "record": "gone"}}', '\x0000000007');
select is(d.severity, 'info', 'the doctor says why a value has stayed binary')
from rdq.doctor() d
where d.finding like '%stored as bytes: no schema 7';
select alike(r::text, '%1 is only what the consumer wrote, and may lack fields: the record in Kafka was gone%', 'a dry run counts copies')
from rdq.preview_run('redrive', '{"queue": "billing"}') r;

select * from finish();
rollback;
