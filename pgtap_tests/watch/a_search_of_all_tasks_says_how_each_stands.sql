begin;
set local standard_conforming_strings = on;
set local client_encoding = 'UTF8';
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
\ir ../helpers/roles.psql
set local client_min_messages = warning;
select plan(32);

create function pg_temp.found(term text, key text) returns text
language sql
return (select string_agg(h.hit ->> key, ' | ' order by h.place) from rdq.search(term, 'q', 'ALL') s, jsonb_array_elements(s.hits) with ordinality h (hit, place));
savepoint empty;

select pg_temp.order_of('4711'), rdq.complete(c.task_id, c.claim_token) from (select pg_temp.order_of('4711')) o, lateral (select * from rdq.claim('{q}', o::text)) c;
select pg_temp.refuse(message => 'gone');
select rdq.archive(d.task_id), pg_temp.order_of('4711'), pg_temp.refuse(message => 'gone') from rdq.dead d;
select pg_temp.order_of('4711'), pg_temp.refuse('TRANSIENT', 'later'), pg_temp.order_of('4711');
select count(*) from rdq.claim('{q}', 'w');
select pg_temp.order_of('4711'), rdq.pause_queue('q');
select matches(pg_temp.found('4711', 'summary'), '^next attempt is due, but its queue is paused [|] running for . seconds? [|] next attempt in .* hours, but.*; '
  'failed with Refused: later [|] dead of Refused: gone [|] archived, dead of Refused: gone [|] delivered 20.* UTC$', 'every status, newest first');
select is(jsonb_array_length(s.hits), 1, 'a released call reads dead letters') from rdq.search('4711') s;
with recursive step as (
  select s.* from rdq.search('4711', 'q', 'ALL', 2) s
  union all
  select s.* from step p, rdq.search('4711', 'q', 'ALL', 2, p.page) s where p.page is not null
)
select is(array[sum(jsonb_array_length(hits)), sum(tasks_read)], '{6,6}', 'pages read each task once') from step;
select is(pg_temp.found('mail.py', 'found_in'), 'stack | stack | stack', 'stacks are read');
select is(pg_temp.found('gone', 'carries'), 'false | false', 'an error only quotes a term');
select is(pg_temp.found('471', 'carries'), 'false | false | false | false | false | false', 'and a longer number does not carry it');
select rdq.alter_queue('q', '{"keep_succeeded": "1 day"}'), rdq.alter_queue('r', '{"keep_succeeded": "7 days"}');
select is(rdq.retention_summary('q'), 'Successes are kept for 24 hours. Dead letters are kept until they are purged.', 'retention is told');
select alike(rdq.retention_summary(), 'Successes are kept for 24 hours in q; for 7 days in r. Dead%', 'for each queue');

rollback to empty;
create function pg_temp.carries(payload bytea, term text) returns text
language plpgsql
as $$
declare
  id constant uuid := rdq.submit('q', 'h', payload);
begin
  return (select h ->> 'carries' from rdq.search(term, 'q', 'ALL') s, jsonb_array_elements(s.hits) h where h ->> 'id' = id::text);
end
$$;
select is(pg_temp.carries(convert_to(c.payload, 'UTF8'), c.term), c.carries, format('%s in %s', left(c.term, 20), left(c.payload, 30)))
from (
  values
    ('"J\u00fcrgen"', 'Jürgen', 'true'), ('"J\\u00FCrgen"', 'Jürgen', 'true'), ('?to=J%C3%BCrgen%20K', 'Jürgen K', 'true'),
    ('"\ud83d\ude00"', '😀', 'true'), ('"a\/b \"c\""', 'a/b "c"', 'true'), ('"\u003ckim@x.io\u003e"', 'kim@x.io', 'true'), ('to:\nkim@x.io.', 'kim@x.io', 'true'),
    ('joakim@x.io', 'kim@x.io', 'false'), ('kim@x.io.uk', 'kim@x.io', 'false'), ('order-4711', '4711', 'false'), ('Åkim', 'kim', 'false'),
    ('abc', 'a_c', null), ('abc', 'a%c', null), ('abc', 'a.c', null), ('a7', 'a\d', null), ('Kim', 'kim', null), ('a\b [c]', 'a\b [c]', 'true'),
    (repeat('ü', 512), repeat('ü', 512), 'true'), (repeat('x ', 40000) || '=end', 'end', 'true')
) c (payload, term, carries);
select is(pg_temp.carries('\xff00'::bytea || convert_to('Jürgen', 'UTF8') || '\x12', 'Jürgen'), 'true', 'text among other bytes');

rollback to empty;
select pg_temp.order_of('old@x.io') as patched \gset
select pg_temp.refuse(message => 'no');
select rdq.redrive(:'patched', patch => '{"email": "new@x.io"}');
select is(pg_temp.found('old@x.io', 'found_in'), 'edit', 'a payload is found as it was before an edit');
select rdq.alter_queue('q', '{"redact": ["$.email"]}'), pg_temp.create_role('inspector', '{q}'), pg_temp.order_of('new@x.io', 'r');
select is(pg_temp.as_role('rdq_test_inspector', format($$ select (hits, tasks_read, page) from rdq.search(%L, status => 'ALL') $$, t.term)), '([],1,)',
  'nothing is learnt of a hidden value or queue: ' || t.term)
from unnest('{old@x.io, new@x.io}'::text[]) t (term);
select is(pg_temp.as_role('rdq_test_inspector', $$ select rdq.search('x', 'r', 'ALL') $$), 'RD007', 'and that queue cannot be named');

select * from finish();
rollback;
