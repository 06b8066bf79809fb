begin;
\ir ../../helpers/recovery.psql
select plan(8);

savepoint empty;
select pg_temp.down(), pg_temp.lose('a', 12);
select alike(pg_temp.hear('0'), 'New cause: % rdq keeps trying until ____-__-__ __:__ UTC.', 'the first message says what rdq does');
select pg_temp.down(s), pg_temp.lose('a', 2), pg_temp.live('6 minutes') from unnest('{503,302,404,504}'::integer[]) s;
select is(pg_temp.hear('0'), '', 'other errors of the same outage are no news');
select is(pg_temp.live('316 seconds', 3), 3, 'and share its probes');
select pg_temp.up(), pg_temp.live('316 seconds');
select is(pg_temp.said('cause_over'), 'a is back: 20 of 20 delivered.', 'and its end');

select pg_temp.hear('2 hours'), rdq.stop_recovery('q', rdq.fingerprint('h', 'http.502', null)), pg_temp.down(), pg_temp.lose('a');
select alike(pg_temp.hear('0'), 'A cause is back: % The recovery of this cause is stopped%', 'a stopped cause says so when it returns');
select pg_temp.lose('a', 5), pg_temp.up(), pg_temp.lose('a');
select alike(pg_temp.hear('2 minutes'), 'A cause is probably over: % Dead: 6 tasks. To send them: %', 'and when it is over');

rollback to empty;
select pg_temp.down(), pg_temp.lose('a', 3), pg_temp.live('2 days'), pg_temp.lose('a', 2), pg_temp.hear('0');
select alike(pg_temp.hear('25 hours'), 'Recovery has given up on 3 % To send them: %', 'an outage outlasts "within"');
select pg_temp.up(), pg_temp.live('1 hour');
select alike(pg_temp.hear('0'), '% 2 of 5 delivered.% Dead: 3 tasks. To send them: %', 'its last message has the command for the rest');

select * from finish();
rollback;
