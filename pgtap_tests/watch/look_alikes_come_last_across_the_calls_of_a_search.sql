begin;
\ir ../helpers/common.psql
set local client_min_messages = warning;
select plan(15);

create function pg_temp.submit(queue text, payload text, tasks integer, message text default null) returns bigint
language sql
return (
  select count(*)
  from rdq.submit_many(queue, to_jsonb(array_fill(jsonb_strip_nulls(jsonb_build_object(
    'handler', 'h', 'payload', payload,
    'error', case when message is not null then jsonb_build_object('class', 'PERMANENT', 'message', message) end
  )), array[tasks])))
);

-- Pages to the end, and says what came in which order, as in "order x1, customer x600; 601 of 601 read".
create function pg_temp.paged(term text, queue text, status text, max_rows integer) returns text
language sql
return (
  with recursive step as (
    select 1 as call, s.* from rdq.search(term, queue, status, max_rows) s
    union all
    select p.call + 1, s.* from step p, rdq.search(term, queue, status, max_rows, p.page) s where p.page is not null
  ),
  hit as (
    select h.hit ->> 'id' as id, coalesce(h.hit #>> '{matches,0,field}', h.hit ->> 'found_in') as field,
      row_number() over (order by s.call, h.place) as place
    from step s, jsonb_array_elements(s.hits) with ordinality h (hit, place)
  ),
  stretch as (
    select min(h.place) as place, h.field || ' x' || count(*) as words
    from (select *, place - row_number() over (partition by field order by place) as stretch from hit) h
    group by h.field, h.stretch
  )
  select format(
    '%s; %s of %s read', string_agg(words, ', ' order by place), (select count(distinct id) from hit),
    (select sum(tasks_read) from step)
  )
  from stretch
);

select rdq.create_queue(q) from unnest('{dead,waiting,errors,many}'::text[]) q;

select pg_temp.submit('dead', '{"order": 4711}', 3, 'timeout');
select pg_temp.submit('dead', 'hay', 2100, 'timeout, status 503');
select pg_temp.submit('dead', '{"customer": 94711, "timeout_ms": 5}', 600, 'timeout, status 503');
select pg_temp.submit('dead', '{"order": 4711}', 1, 'timeout');
select is(
  pg_temp.paged('4711', 'dead', s, 250), 'order x4, customer x600; 604 of 2704 read',
  'an order comes before 600 look-alikes, and each task once: ' || s
)
from unnest('{ALL,DEAD}'::text[]) s;
select is(
  (jsonb_array_length(s.hits), s.tasks_read)::text, '(20,20)', 'a search for "' || t || '" reads only its first page'
)
from unnest('{timeout,meou}'::text[]) t, rdq.search(t, 'dead') s;
select is((jsonb_array_length(s.hits), s.tasks_read)::text, '(20,21)', 'and so does one for the number of an error')
from rdq.search('503', 'dead') s;

-- Here the oldest come first. Whole values fill several pages while look-alikes wait.
select pg_temp.submit('waiting', payload, tasks)
from (
  values ('{"customer": 94711}', 3), ('{"order": 4711}', 3), ('{"customer": 94711}', 2), ('{"order": 4711}', 2)
) v (payload, tasks);
select is(
  pg_temp.paged('4711', 'waiting', s, n), 'order x5, customer x5; 10 of 10 read', format('%s, %s at a time', s, n)
)
from unnest('{ALL,PENDING}'::text[]) s, unnest('{1,2}'::integer[]) n;

select pg_temp.submit('errors', '{"to": "kim@shop.example", "order": 4711}', 1, 'refused');
select pg_temp.submit('errors', '{"cc": "joakim@shop.example"}', 3, 'port 47110 is closed');
select is(pg_temp.paged('4711', 'errors', 'DEAD', 1), 'order x1, message x3; 4 of 4 read', 'look-alikes in errors');
select is(pg_temp.paged('kim@shop.example', 'errors', 'DEAD', 1), 'to x1, cc x3; 4 of 4 read', 'those of an address');

-- A call sorts its own hits, so the page size is one that ends a page at hit 10,001.
select pg_temp.submit('many', payload, tasks)
from (
  values ('{"customer": 94711}', 9990), ('{"order": 4711}', 1), ('{"customer": 94711}', 20), ('{"order": 4711}', 1)
) v (payload, tasks);
select is(
  pg_temp.paged('4711', 'many', 'PENDING', 137),
  'order x1, customer x10000, order x1, customer x10; 10012 of 10012 read',
  'look-alikes wait only until there are 10,000, and none is lost where the search turns back'
);

select throws_ok(format('select rdq.search(''4711'', after => %L)', a), 'RD002', null, 'no cursor: ' || a)
from unnest(array[';ahead;;1', ';back;soon', 'infinity 00000000-0000-0000-0000-000000000000;ahead;;x']) a;

select * from finish();
rollback;
