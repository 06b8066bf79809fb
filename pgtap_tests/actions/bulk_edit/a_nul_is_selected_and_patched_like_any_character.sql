begin;
set local standard_conforming_strings = on;
\ir ../../helpers/common.psql
\ir ../../helpers/brokers.psql
select no_plan();

-- Each pair of these pieces is a key and a value, in plain and in framed JSON.
create temporary table given as
with piece as (select unnest(array['\u0000', '\\', 'u0000', '\ud83dx', '\uDE00', '\"']) as p)
select gen_random_uuid()::text as name, f.frame,
  format('{"%1$s": ["%1$s", "\ud83d\ude00"], "card": "%1$s", "o": {"t": "%1$s", "n": #}}', a.p || b.p) as body
from piece a, piece b, unnest(array['', '\x000000002a']::bytea[]) f (frame);
select count(pg_temp.take(g.name, '{"summary": {"schema_id": "42"}}', g.frame || convert_to(replace(g.body, '#', '1'), 'UTF8'))) from given g;

create function pg_temp.found(conditions text) returns integer
language sql
return (select count(*) from rdq.dlq_list(jsonb_build_object('queue', 'billing', 'where', conditions)));

select is(pg_temp.found('o.t="\u0000\u0000"'), 2, 'a filter can name a NUL');
select is(pg_temp.found('o.t="\\u0000"'), 2, 'and a text that only looks like one');
select rdq.alter_queue('billing', '{"redact": ["$.card"]}');
select is(pg_temp.found('card="\u0000\u0000"'), 0, 'but not a hidden one');

select rdq.redrive(pg_temp.id(g.name), patch => '{"o": {"n": 2}}') from given g where strpos(g.body, '\u0000\u0000') > 0;
select rdq.start_run('redrive', '{"queue": "billing", "where": "o.n=1"}', '{"patch": {"o": {"n": 2}}, "slow_start": false}');
select is(count(*), 72::bigint, 'a patch reaches all, and changes nothing else')
from given g
join rdq.task t on t.id = pg_temp.id(g.name) and t.payload = g.frame || convert_to(replace(g.body, '#', '2'), 'UTF8');

select pg_temp.take('by header', '{"summary": {"schema_id": "42"}}', convert_to('{"t": "\u0000"}', 'UTF8'));
select is(r.status, 'PENDING', 'a patch may remove it') from rdq.redrive(pg_temp.id('by header'), patch => '{"t": ""}') r;
select is(rdq._readable_jsonb(convert_to('["\u0000\ud83d\ude00\ud83d"]', 'UTF8')), '["\ufffd0000\ud83d\ude00\ufffdd83d"]', 'a pair stays whole');

select * from finish();
rollback;
