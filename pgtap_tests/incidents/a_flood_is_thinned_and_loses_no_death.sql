begin;
\ir ../helpers/events.psql
select plan(5);

select pg_temp.stumble(1, lane => 'quiet'), pg_temp.stumble(300, lane => 'loud');
select rdq.tick(50);
select is_empty('select from rdq.outcome', 'a small tick takes the notes of many failures');
select is(string_agg(i.lane, ' ' order by i.lane), 'loud quiet', 'and a flood hides no lane') from rdq.incident_record i;

select count(rdq.submit('q', 'h', 'x', lane => 'order ' || n)) from generate_series(1, 40) n;
select count(*) from (
  select rdq.report(array_agg(c.task_id), array_agg(c.claim_token), array_agg('{"type": "F", "class": "PERMANENT"}'::jsonb))
  from rdq.claim('{q}', 'w', 40) c
) r;
select rdq.tick(50);
select is(count(*), 11::bigint, 'one long note of different deaths is read in parts') from rdq.incident_record i where i.error_type = 'F';
select rdq.tick(50), rdq.tick(50), rdq.tick(50);
select is(count(*), 40::bigint, 'until all are known') from rdq.incident_record i where i.error_type = 'F';

select pg_temp.hear('1 hour'), rdq.submit('q', 'h', 'x', give_up_at => clock_timestamp() + '1 minute');
select alike(pg_temp.hear('1 hour'), 'New cause: % (DEADLINE).', 'a task may die without an attempt');

select * from finish();
rollback;
