begin isolation level read committed;
set local standard_conforming_strings = on;
set local client_encoding = 'UTF8';
\ir ../helpers/events.psql
\ir ../helpers/erasure.psql
select plan(41);
savepoint empty;

select is(
  rdq._has(c.content, rdq._term_sieves(array[c.term], c.term ~ '@'), rdq._term_regex(array[c.term], 'whole')), c.is_whole,
  format('%s %s %s', c.content, case when c.is_whole then 'names' else 'does not name' end, c.term)
)
from (
  values
    ('Иван', 'Иванов', false), ('Иван', 'это Иван.', true), ('Иван', '\u0418\u0432\u0430\u043d\u043e\u0432', false), ('Nguy', 'Nguyễn', false),
    ('Lind', 'Lind\u00e9n', false), ('Lind', 'Lind%C3%A9n', false), ('Lind', '\u201eLind\u201c', true), ('Lind', 'to\nLind\u2019s', true),
    ('王小伟', '王小伟明', false), ('王小伟', '"王小伟"', true), ('王小伟', '\u5927\u738b\u5c0f\u4f1f', false), ('王小伟', '"\u738b\u5c0f\u4f1f"', true),
    ('kim@shop.example', '客户kim@shop.example的', true), ('kim@shop.example', 'ann%2Bkim%40shop.example', false),
    ('kim@shop.example', 'ann\u002Bkim@shop.example', false), ('kim@shop.example', 'o''kim@shop.example', false),
    ('kim@shop.example', 'b''kim@shop.example''', true), ('kim@shop.example', 'to%3Dkim%40shop.example', true),
    ('kim@shop.example', 'kim@shop.example.org', false), ('kim@shop.example', 'to kim@shop.example.', true),
    ('kim@shop.example', 'Kim@SHOP.example', true), ('Kim', 'kim', false), ('kim@shop.example', E'\x1b[31mkim@shop.example', true),
    ('kim@shop.example', 'kim@shop.example-4711', false), ('kim@shop.example', 'kim@shop.example-eu.org', false),
    ('kim@shop.example', rdq._quoted_for_chat('lee.kim@shop.example kim@shop.example.org'), false), ('kim@shop.example', 'kim%2540shop.example', true),
    ('kim@shop.example', '\u6237kim@shop.example', true), ('4711', '%7B%22id%22%3A4711%7D', true),
    ('Kim Berg', 'name=Kim+Berg', true), ('björn', 'bj%c3%b6rn', true), ('4711', 'order-4711', false), ('4711', '47110', false)
) c (term, content, is_whole);

select pg_temp.order_of('kim@shop.example') as own, pg_temp.order_of('lee@shop.example') as other \gset
select pg_temp.refuse(message => 'a duplicate of kim@shop.example');
select is(pg_temp.ids_of(), array[:'own']::uuid[], 'an event does not carry what it quotes');
select rdq.erase_many(pg_temp.ids_of(), '{kim@shop.example}');
select is(count(*), 1::bigint, 'so that of another task is still sent')
from rdq.task t where t.headers ? 'rdq.event' and rdq._as_jsonb(t.payload) ->> 'task_id' = :'other';

rollback to empty;
select pg_temp.order_of('anna', lane => 'savannah') as own, rdq.pause_lane('q', 'savannah') \gset
select rdq.erase_many(array[:'own']::uuid[], '{anna}');
select is(count(*), 1::bigint, 'a lane whose name only contains a term stays paused') from rdq.lane l where l.lane = 'savannah' and l.paused_until is not null;

rollback to empty;
select rdq.alter_queue('q', '{"lane_order": "strict"}'), pg_temp.order_of('lee', lane => 'one'), pg_temp.refuse(), pg_temp.order_of('kim@shop.example', lane => 'one');
select is(s.hits #>> '{0,summary}', 'waits behind a dead letter of its lane', 'a hit says that its lane is blocked') from rdq.search('kim@shop.example', 'q', 'ALL') s;

rollback to empty;
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT", "stack": "kim@shop.example ann@shop.se ok"}');
select rdq.erase_many('{}', '{kim@shop.example}'), rdq.erase_many('{}', '{ann@shop.se}');
select is(pg_temp.copies('ann@shop.se'), '', 'a stack that masking has made as short as a key is masked again');

select rdq.erase_many(array[pg_temp.order_of('x')]), set_config('rdq.erasing', 'on', true);
select is((pg_temp.error_of(format('update rdq.audit set %s', c.change))).code, 'RD007', 'even beside an erasure, the audit refuses ' || c.change)
from unnest(array[$$actor = 'x'$$, $$action = 'x'$$, 'affected = 0']) c (change);

select * from finish();
rollback;
