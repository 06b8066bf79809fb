begin;
\ir ../../helpers/lanes.psql
select plan(6);

select rdq.alter_queue('q', '{"lane_max_running": 1}');
select rdq.submit('q', 'h', '1'::text, lane => 'a');
select rdq.submit('q', 'h', '2'::bytea, lane => 'b');
select rdq.submit('q', 'h', '3'::json, lane => 'c');
select rdq.submit('q', 'h', '4'::jsonb, lane => 'd');
select rdq.submit('q', 'h', '5', lane => 'e', dedupe_key => 'k');
select rdq.submit('q', 'h', '6', lane => 'f', task_id => rdq.uuid_v7());
select rdq.submit('q', 'h', '7', lane => 'g', error => '{"class": "TRANSIENT"}');
select rdq.submit('q', 'h', '8', lane => 'h', run_at => now() + interval '1 hour');
select rdq.submit_many('q', '[{"handler": "h", "payload": 9, "lane": "i"}]'::jsonb);
select rdq.submit_many('q', '[{"handler": "h", "payload": 10, "lane": "j", "dedupe_key": "l"}]'::json);
select rdq.submit_many('q', '[{"handler": "h", "payload": 11, "lane": "k"}]'::text);
select rdq.submit_many('q', '{h}', '{12}'::bytea[], options => array['{"lane": "l"}'::jsonb]);

select is(string_agg(lane, '' order by lane), 'abcdefghijkl', 'rdq.tasks shows the lanes') from rdq.tasks;
select is(string_agg(lane, '' order by lane), 'abcdefijkl', 'a claim returns them') from rdq.claim('{q}', 'w', 100);
select pg_temp.pass('1 day');
select is(string_agg(lane, '' order by lane), 'gh', 'so does an exchange, when the others are due')
from rdq.exchange('{}', '{}', null, '{q}', 'w', 100);
select pg_temp.put('a b c d e f g h i j k l m');
select is(pg_temp.start(), 'm1', 'each of the tasks fills its lane');
select pg_temp.fail('1', 'PERMANENT');
select is(lane, 'a', 'a dead letter shows its lane') from rdq.dlq_list('{"queue": "q"}');
select is(rdq.envelope(pg_temp.id('1')) ->> 'lane', 'a', 'and so does its envelope');

select * from finish();
rollback;
