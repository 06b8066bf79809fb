-- Default privileges may let a role execute every function, as Supabase's do. Here such a role, which has no capability, calls
-- each function that has the owner's rights. It knows the names, the ids and even a claim token.
begin isolation level read committed;  -- as rdq.drop_queue asks for
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql

create role rdq_test_api;
grant usage on schema rdq to rdq_test_api;
grant execute on all routines in schema rdq to rdq_test_api;

select rdq.create_queue('hidden');
select rdq.source_seen('hidden', 'kafka', false, '1 minute', '1 hour');
select rdq.submit('hidden', 'hidden', 'hidden', lane => 'hidden', error => jsonb_build_object('type', 'hidden', 'class', c.class))
from unnest('{PERMANENT,PERMANENT,PERMANENT,TRANSIENT}'::text[]) c (class);
select rdq.submit('hidden', 'hidden', 'hidden', lane => 'hidden');
select task_id, claim_token from rdq.claim('{hidden}', 'hidden', request_id => 'hidden') \gset
select run_id from rdq.start_run('redrive', '{"queue": "hidden"}', '{"per_second": 0.001}') \gset
insert into rdq.run select (jsonb_populate_record(r, jsonb_build_object('run_id', md5('purge'), 'verb', 'purge'))).* from rdq.run r;
select rdq.pause_lane('hidden', 'hidden'), rdq.note_cause('hidden', rdq.fingerprint('hidden', 'hidden', null), note => 'hidden');
select rdq.set_endpoint('hidden', 'hidden', 'https://example.org/hidden');
select rdq.runner_seen('hidden', 'hidden', '1');
update rdq.runner set seen_at = now() - interval '1 hour';
select rdq.create_token('rdq_test_api');

-- The argument for a parameter: by its function and name, else by its name, else by its type.
create temporary table argument (key text primary key, value text);
insert into argument values
  ('text', 'hidden'), ('text[]', '{hidden}'), ('bytea', '1'), ('bytea[]', '{1}'), ('json', '{}'), ('jsonb', '{}'), ('jsonb[]', '{"{}"}'),
  ('integer', '1'), ('integer[]', '{1}'), ('double precision', '1'), ('boolean', 'true'), ('boolean[]', '{true}'),
  ('oid', '10'), ('oid[]', '{}'), ('interval', '1 hour'), ('timestamp with time zone', now() + interval '1 hour'),
  ('task_id', :'task_id'), ('task_ids', array[:'task_id']), ('claim_token', :'claim_token'), ('claim_tokens', array[:'claim_token']),
  ('run_id', :'run_id'), ('redrive_id', :'run_id'), ('purge_id', md5('purge')), ('prefix', left(:'task_id', 30)),
  ('token_id', (select id from rdq.token)), ('secret_hash', (select secret_hash from rdq.token)),
  ('fingerprints', array[rdq.fingerprint('hidden', 'hidden', null)]), ('filter', '{"queue": "hidden"}'),
  ('_shown_filter.filter', '{"where": "hidden", "message": "hidden"}'),
  ('tasks', '[{"handler": "h", "payload": 1}]'), ('envelopes', jsonb_build_array(rdq.envelope(:'task_id'))),
  ('after', null), ('sessions', null), ('verb', 'redrive'), ('status', 'DEAD'), ('group_by', 'handler'), ('capability', 'viewer'),
  ('find_cause.name', rdq.fingerprint('hidden', 'hidden', null)),
  ('withhold.reasons', '{destination}'), ('_retry_fingerprint.task_id', (select task_id from rdq.due limit 1));

create temporary table call as
select p.oid::regprocedure as function, format('select jsonb_agg(to_jsonb(r)) from rdq.%I(%s) r', p.proname, (
  select string_agg(format('%L::%s', (
    select v.value
    from unnest(array[p.proname || '.' || a.name, a.name, a.type::regtype::text]) with ordinality k (key, rank)
    join argument v on v.key = k.key collate "C"
    order by k.rank
    limit 1
  ), a.type::regtype), ', ' order by a.place)
  from unnest(p.proargnames, p.proargtypes::oid[]) with ordinality a (name, type, place)
  where a.place <= p.pronargs - p.pronargdefaults or a.place <= p.pronargs and a.name = 'filter'
    -- An action on many tasks must be given a queue. A list is asked for all queues.
    or (a.place, a.name, p.provolatile) = (1, 'queue', 'v') and p.pronargs > 0
)) as statement
from pg_proc p
where p.pronamespace = 'rdq'::regnamespace and p.prosecdef and p.proname not in (
  -- These compute from their arguments alone.
  'fingerprint', 'audit_verb', 'run_parameters', '_shown_payload', '_redacted_message',
  -- This changes only how the caller's own transaction commits on Citus.
  '_force_two_phase_commit'
);

-- A trigger function can only be called by a trigger.
create temporary table mine (id integer primary key);
create trigger send after insert on mine for each row execute function rdq.submit_row('hidden', 'hidden');
alter table mine owner to rdq_test_api;
update call set statement = 'insert into mine values (1) returning id' where function = 'rdq.submit_row'::regproc;

select plan(3);

select pg_temp.stored() as before \gset
create temporary table answer as select c.function, pg_temp.as_role('rdq_test_api', c.statement) as answer from call c;
select is(pg_temp.stored(), :'before', 'no call changes anything');
select is_empty(
  $$
    select *
    from answer
    where case when answer !~ '^[[]' then answer not in ('RD007', 'RD003', '') when answer <> '[[]]' then exists (
      -- An action on ids counts those of other people as unknown.
      select
      from jsonb_path_query(answer::jsonb #- '{0,skipped}' #- '{0,skipped_why,unknown}', 'strict $.**') v (value)
      where jsonb_typeof(v.value) not in ('object', 'array', 'null') and v.value not in ('0', '"[rdq:redacted]"')
    ) end
  $$,
  'each is refused, or finds nothing');

-- A call may also find nothing by chance. So from here on, it is an error to look up a capability.
create or replace function rdq._granted(role_name name, capability text) returns setof text
language plpgsql stable
as $$ begin raise sqlstate 'ASKED'; end $$;

select is_empty(
  $$
    select c.function, a.answer
    from call c, pg_temp.as_role('rdq_test_api', c.statement) a (answer)
    where a.answer <> 'ASKED' and c.function <> 'rdq.my_access'::regproc
  $$,
  'each looks up a capability, except the one that lists them');

select * from finish();
rollback;
