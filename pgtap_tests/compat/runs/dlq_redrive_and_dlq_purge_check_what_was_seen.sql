begin;
\ir ../../helpers/common.psql
select plan(13);

select rdq.create_queue('q'), pg_temp.write_dead('q', 30);
select clock_timestamp() as seen_at \gset

create function pg_temp.refusal(filter jsonb, options jsonb, action text default 'redrive') returns text
language sql
return (select e.code || ' ' || e.message from pg_temp.error_of(format('select rdq.dlq_%s(%L::jsonb, %L::jsonb)', action, filter, options)) e);

select pg_temp.stored() \gset
select is(pg_temp.refusal('{"queue": "q", "handlr": "h"}', '{}'), 'RD002 filter has an unknown key: handlr', 'no key is ignored');
select is(pg_temp.refusal('{"queue": "q"}', '{"dryrun": true}'), 'RD002 options has an unknown key: dryrun', 'nor an option');
select is(pg_temp.refusal('{"queue": "q"}', null), 'RD002 options is not a JSON object', 'null is refused');
select is(pg_temp.refusal('{"queue": null}', '{}'), 'RD002 the filter is empty', 'and a filter of nulls');
select alike(pg_temp.refusal('{"queue": "q"}', '{"seen_count": 29}', a), 'RD004 more dead letters match%', 'more than were seen: no ' || a)
from unnest('{redrive,purge}'::text[]) a;
select is(r.state, 'DRY_RUN', 'a dry run of null is one') from rdq.dlq_redrive('{"queue": "q"}', '{"dry_run": null}') r;
select is(pg_temp.stored(), :'stored', 'none of these has changed anything');

select * from rdq.dlq_redrive('{"queue": "q"}', jsonb_build_object('seen_at', :'seen_at', 'seen_count', 31, 'canary', 2)) \gset
select is(array[r.matched, r.sent, r.halt_at, r.halt_min], '{30,2,0.5,20}', 'fewer are fine, and the defaults are the usual ones')
from rdq.redrives r;

select alike(pg_temp.refusal('{"handler": "h"}', jsonb_build_object('seen_at', :'seen_at')),
  'RD004 since you looked, % has started a redrive that takes 28 of these%', 'a rival is found by its dead letters, not by its filter');
select is(pg_temp.refusal('{"queue": "q"}', jsonb_build_object('seen_at', clock_timestamp(), 'dry_run', true)), null,
  'one that the caller has seen is no obstacle');
select pg_temp.write_dead('q', 1);
select is(pg_temp.refusal(jsonb_build_object('since', :'seen_at'), jsonb_build_object('seen_at', :'seen_at')), null,
  'nor one of other dead letters');
select rdq.cancel_redrive(:'redrive_id');
select is(pg_temp.refusal('{"queue": "q"}', jsonb_build_object('seen_at', :'seen_at')), null, 'nor one that was cancelled');

select * from finish();
rollback;
