begin;
\ir ../helpers/common.psql
\ir ../helpers/time.psql
\ir ../helpers/brokers.psql
select plan(19);

\set timeout '{"error": {"type": "Timeout"}}'
select pg_temp.out(n, convert_to('{"order": "' || n || '"}', 'UTF8')) from unnest('{a,b,c,d,e,f}'::text[]) n;
select is(pg_temp.take('a2', pg_temp.marker('a', 2) || :'timeout', '{"order": "a", "page": 2}'), 'new DEAD', 'a marker on other content is parked');
select is(pg_temp.story('a'), 'FAILED KeyError, FAILED Timeout', 'and fails the attempt');
select is((t.headers ->> 'copy_of')::uuid, pg_temp.id('a'), 'whose task it names') from rdq.task t where t.id = pg_temp.id('a2');
select is(pg_temp.take('a3', pg_temp.marker('a', 2), '{"order": "a"}'), 'known', 'the true comeback makes no third task');
select is(pg_temp.take('b2', pg_temp.marker('b', 2) || '{"consumer": "audit"}', '{"order": "b"}'), 'new DEAD', 'that of another consumer is kept');
select is(t.status, 'DEAD', 'so is one with other headers and no marker')
from rdq.take_in('billing', jsonb_build_array(pg_temp.letter('c2', :'timeout')), array['{"order": "c"}'::bytea], '{other}') t;
select is(pg_temp.take('d2', pg_temp.marker('d', 2), '{"note":null,"order":"d"}'), 'returned PENDING', 'the same JSON is the same task');
select is(pg_temp.take('e2', pg_temp.marker('e', 2) || '{"likeness": "other"}', '{"order": "e"}'), 'returned PENDING', 'also under another key');
select is(pg_temp.take('e3', pg_temp.marker('e', 2) || '{"likeness": "third"}', '{"order": "e"}'), 'new DEAD', 'but only once');
select is(pg_temp.take('f2', :'timeout', convert_to(jsonb_build_array('{"order": "f"}')::text, 'UTF8')), 'new DEAD',
  'a letter that quotes a message that is out gets no budget of its own');
select is(pg_temp.take('g', :'timeout', 'unrelated'), 'new PENDING', 'another one does');
select pg_temp.pass('6 minutes');
select is(pg_temp.settle(), 1::bigint, 'no trip in doubt is presumed');
select is(count(*), 0::bigint, 'nor left open') from rdq.trip p where p.sent_at is not null;
select is(pg_temp.take('f3', pg_temp.marker('f', 2), 'other bytes'), 'late DEAD', 'after the window, a marker on other bytes is late');
select is(pg_temp.story('f'), 'FAILED KeyError, SUCCEEDED late FAILED', 'as the history says');
select throws_ok($$ select rdq.redrive(pg_temp.id('f')) $$, 'RD004', null, 'and only the late letter can be sent again');

select pg_temp.take('h', '{"summary": {"guessed": "destination", "hidden_group": "Kafka Streams"}}', 'h'), rdq.source_findings('billing', '{mailer reads orders too}');
select r.warnings::text from rdq.preview_run('redrive', '{"queue": "billing"}') r \gset
select matches(:'warnings'::text, '1 does not name its destination.*3 may be copies.*mailer reads', 'a dry run names guesses, copies and findings');
select matches(:'warnings'::text, '1 is from a consumer whose group rdq cannot find: unless the source has consumer_groups', 'asks for a group');
select doesnt_match(:'warnings'::text, 'are in doubt: |is in doubt: ', 'and does not doubt that a consumer gave up');

select * from finish();
rollback;
