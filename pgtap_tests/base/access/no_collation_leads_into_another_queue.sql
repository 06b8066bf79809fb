-- Each capability in one queue, and a role with none, each with a collation of its own for which the names of other
-- queues are the same.
begin;
\ir ../../helpers/common.psql
\ir ../../helpers/roles.psql
\ir ../../helpers/collation.psql

select pg_temp.create_hostile_collation('tap.evil');

select rdq.create_queue(q.name) from unnest('{tenant-12,tenant-1.2,tenant-34}'::text[]) q (name);
select pg_temp.create_role(c.name, '{tenant-12}') from unnest('{producer,worker,viewer,operator,admin}'::text[]) c (name);
create role rdq_test_nobody;
create temporary table other (queue text);
insert into other values ('tenant-1.2'), ('tenant-34');
select rdq.submit(o.queue, 'h', 'SECRET') from other o cross join generate_series(1, 2);
select rdq.submit(o.queue, 'h', 'SECRET', error => '{"class": "PERMANENT"}') from other o;
select rdq.set_endpoint(o.queue, 'h', 'https://example.org/', headers => '{"authorization": "SECRET"}') from other o;
select count(*) from other o cross join lateral rdq.claim(array[o.queue], 'theirs', 1);
select rdq.submit(o.queue, 'h', 'SECRET', error => '{"class": "PERMANENT"}', lane => 'l'), rdq.pause_lane(o.queue, 'l') from other o;
update rdq.lease set expires_at = now() - interval '1 minute';
select pg_temp.stored() as before \gset

create temporary table attack (statement text);
insert into attack values
  ($$ select string_agg(convert_from(payload, 'UTF8'), '') from rdq.claim(array['tenant-12' collate tap.evil], 'w') $$),
  ($$ select string_agg(convert_from(payload, 'UTF8'), '') from rdq.exchange('{}', '{}', null, array['tenant-12' collate tap.evil], 'w') $$),
  ($$ select string_agg(headers::text, '') from rdq.callbacks_by_protocol(array['tenant-12' collate tap.evil], '{http}') $$),
  ($$ select count(*)::text from rdq.reclaim(10, array['tenant-12' collate tap.evil]) $$),
  ($$ select reclaimed::text from rdq.tick(10, array['tenant-12' collate tap.evil]) $$),
  ($$ select count(*)::text from rdq.tasks('tenant-12' collate tap.evil, 'DEAD') $$),
  ($$ select count(*)::text from rdq.dlq_list(jsonb_build_object('queue', 'tenant-12' collate tap.evil)) $$),
  ($$ select matched::text from rdq.preview_run('redrive' collate tap.evil, '{"queue": "tenant-12"}') $$),
  ($$ select matched::text from rdq.preview_run('purge' collate tap.evil, '{"queue": "tenant-12"}') $$),
  ($$ select matched::text from rdq.preview_run('cancel' collate tap.evil, '{"queue": "tenant-12"}') $$),
  ($$ select rdq.drop_endpoint('tenant-12' collate tap.evil, 'h')::text $$),
  ($$ select rdq.submit('tenant-1.2' collate tap.evil, 'h', 'x')::text $$),
  ($$ select rdq.pause_queue('tenant-1.2' collate tap.evil)::text $$),
  ($$ select rdq.alter_queue('tenant-1.2' collate tap.evil, '{"lease": 1}')::text $$),
  ($$ select count(*)::text from rdq.lanes where queue = 'tenant-12' collate tap.evil $$),
  ($$ select count(*)::text from rdq._lane_names('tenant-12' collate tap.evil) $$),
  ($$ select dead::text from rdq.lane_status('tenant-12' collate tap.evil, 'l') $$),
  ($$ select matched::text from rdq.preview_run('redrive' collate tap.evil, '{"queue": "tenant-12", "lane": "l"}') $$),
  ($$ select rdq.resume_lane('tenant-1.2', 'l' collate tap.evil)::text $$),
  ($$ select rdq.set_lane('tenant-1.2' collate tap.evil, 'l', '{"weight": 2}')::text $$),
  ($$ select rdq.runner_gone('theirs' collate tap.evil)::text $$),
  ($$ select rdq.grant_access('rdq_test_worker' collate tap.evil, 'admin', '{*}')::text $$);
grant usage on schema tap to public;

-- What names another queue is tried with the name of the second one, too.
insert into attack select replace(a.statement, 'tenant-1.2', 'tenant-34') from attack a where a.statement ~ 'tenant-1[.]2';

select plan(1 + 6 * count(*)::integer) from attack;
select matches(
  pg_temp.as_role('rdq_test_' || c.name, a.statement), '^(0|42501|RD001|RD003|RD007|)$', c.name || ': ' || a.statement)
from unnest('{producer,worker,viewer,operator,admin,nobody}'::text[]) c (name)
cross join attack a;
select is(pg_temp.stored(), :'before', 'nothing of the other queues has changed, nor anything else');

select * from finish();
rollback;
