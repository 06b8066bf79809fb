begin isolation level read committed;  -- as rdq.drop_queue asks for
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
select no_plan();

select rdq.create_queue('q'), rdq.create_queue('open');
select rdq.alter_queue('q', '{"redact": ["$.pin"]}');
select pg_temp.create_role(c.name, '{q}') from unnest('{viewer,inspector,operator,admin,worker}'::text[]) c (name);
-- So they may call every function.
select rdq.grant_access('rdq_test_' || c.name, 'admin', '{open}') from unnest('{viewer,operator}'::text[]) c (name);
create temporary table letter as select rdq.submit('q', 'h', '{"pin": 4711, "n": 1}', error => '{"class": "PERMANENT"}') as id;
create function pg_temp.ask(who text, query text) returns text
language sql
return pg_temp.as_role('rdq_test_' || who, format(query, (select id from letter)));

select is(pg_temp.ask('operator', c.query), c.answer, c.query)
from (
  values
    ($$ select rdq.redrive(%L, to_queue => 'open') $$, 'RD007'),
    ($$ select rdq.start_run('redrive', '{"queue": "q"}', '{"to_queue": "open", "slow_start": false}') $$, 'RD007'),
    ($$ select rdq.start_run('redrive', '{"handler": "h"}', '{"to_queue": "open", "slow_start": false}') $$, 'RD007'),
    ($$ select matched from rdq.start_run('redrive', '{"queue": "open"}', '{"to_queue": "open", "slow_start": false}') $$, '0'),
    ('select rdq.redrive(%1$L, rdq.payload_text(%1$L))', 'RD002'),
    ('select rdq.redrive(%1$L, patch => rdq.payload_text(%1$L)::jsonb)', 'RD002'),
    ('select (length(payload), size_bytes, truncated, redacted) from rdq.payload(%L, 9)', '(9,33,t,t)'),
    ('select rdq.payload(%L, -1)', 'RD002'),
    -- A right guess, which the audit must show like a wrong one.
    ($$ select status from rdq.redrive(%L, patch => '{"pin": 4711}', content_type => 'image/png', to_queue => 'q') $$, 'PENDING')
) c (query, answer);

select is(pg_temp.ask(r.who, format($$ select convert_from(%s, 'UTF8') $$, w.way)), coalesce(r.sees, w.refusal), r.who || ': ' || w.way)
from (
  values
    ('viewer', null), ('inspector', '{"pin": "[rdq:redacted]", "n": 1}'), ('operator', '{"pin": "[rdq:redacted]", "n": 1}'),
    ('admin', '{"pin": 4711, "n": 1}')
) r (who, sees)
cross join (
  values
    ('(rdq.payload(%L)).payload', 'RD007'), ('rdq.payload_text(%L)::bytea', 'RD007'),
    ($$ decode(rdq.envelope(%L) ->> 'payload', 'base64') $$, ''),
    ($$ (select decode(before ->> 'payload', 'base64') from rdq.audit_log where task_id = %L) $$, ''),
    ($$ (select decode(after ->> 'payload', 'base64') from rdq.audit_log where task_id = %L) $$, '')
) w (way, refusal);
select is(pg_temp.ask('admin', 'select (size_bytes, truncated, redacted) from rdq.payload(%L, 21)'), '(21,f,f)', 'all of it');
select is(pg_temp.ask('worker', $$ select convert_from(payload, 'UTF8') from rdq.claim('{q}', 'r') $$), '{"pin": 4711, "n": 1}', 'a worker');

select rdq.cancel(id) from letter;
select rdq.grant_access('rdq_test_admin', 'operator', '{open}');
select is(pg_temp.ask('admin', $$ select status from rdq.redrive(%L, to_queue => 'open') $$), 'PENDING', 'an admin may move it');
select rdq.drop_queue('q');
select is(
  pg_temp.ask('inspector', $$ select convert_from(decode(before ->> 'payload', 'base64'), 'UTF8') from rdq.audit_log where before ? 'payload' $$),
  '"[rdq:redacted]"', 'the audit of a queue that is gone');

select * from finish();
rollback;
