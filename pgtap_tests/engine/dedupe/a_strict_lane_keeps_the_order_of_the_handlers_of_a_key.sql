begin;
\ir ../../helpers/common.psql
select plan(4);

select from rdq.create_queue('q', '{"lane_order": "strict"}');
select from rdq.create_queue('live', '{"lane_order": "strict", "dedupe_while": "live"}');

create function pg_temp.stored(lane text) returns text
language sql
return (select string_agg(t.handler, ' ' order by t.seq) from rdq.task t where t.lane = stored.lane);

select from unnest('{on,on,off,on,on}'::text[]) h, rdq.submit('q', h, 'x', dedupe_key => 'a', lane => 'a');
select is(pg_temp.stored('a'), 'on off on', 'the last submit decides');
select from unnest('{on,on,off,on,on}'::text[]) h, rdq.submit('live', h, 'x', dedupe_key => 'b', lane => 'b');
select is(pg_temp.stored('b'), 'on off on', 'also under live');

select from rdq.submit('q', 'on', 'x', dedupe_key => 'c', lane => 'c');
select from rdq.submit_many('q', (
  select jsonb_agg(jsonb_build_object('handler', h, 'payload', 'x', 'dedupe_key', 'c', 'lane', 'c'))
  from unnest('{on,off,off,on,on}'::text[]) h
));
select is(pg_temp.stored('c'), 'on off on', 'and in a batch');

select from unnest('{on,off,on}'::text[]) h, rdq.submit('q', h, 'x', dedupe_key => 'd');
select is((select count(*) from rdq.task where dedupe_key = 'd'), 2::bigint, 'without a lane there is no order to keep');

select * from finish();
rollback;
