-- A queue, and roles that may do no more than they need. This runs at every start.
\set ON_ERROR_STOP on

select format('create role %1$I login password %1$L', name)
from unnest(array['runner', 'exporter']) name
where to_regrole(name) is null
\gexec

select rdq.create_queue('payments', '{"backoff_base": "5 seconds", "lane_per_second": 5}');
select rdq.grant_access('runner', 'worker', '{payments}');
select rdq.grant_access('runner', 'viewer', '{payments}');
select rdq.grant_access('exporter', 'viewer');
