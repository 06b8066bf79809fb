begin;
\ir ../helpers/common.psql
\ir ../helpers/brokers.psql
select no_plan();
select rdq.alter_queue('billing', '{"max_attempts": 1}');

-- Fails what is due, and returns the payload.
create function pg_temp.refuse(error_type text default 'DoesNotFit') returns text
language sql
begin atomic
  select rdq.fail(c.task_id, c.claim_token, error_type, error_class => 'PERMANENT') from rdq.claim('{billing}', 'intake', 1) c;
  select rdq.payload_text(pg_temp.id('a'));
end;

select pg_temp.take('a', payload => '{"n":1}');
select r.run_id from rdq.start_run('redrive', '{"queue": "billing"}', '{"patch": {"m": 2}}') r \gset
select is(pg_temp.refuse(), '{"n":1}', 'the patch of a run is undone');
select is_empty('select from rdq.edited', 'and the letter counts as unedited');
select is(r.skipped_why, '{"reverted": 1}', 'a revert finds it done') from rdq.revert_run(:'run_id') r;

select rdq.redrive(pg_temp.id('a'), payload => '[]'::text);
select is(pg_temp.refuse('Unroutable'), '[]', 'another error keeps an edit');
select rdq.redrive(pg_temp.id('a'));
select is(pg_temp.refuse(), '{"n":1}', 'until a later redrive shows that it does not fit');
select rdq.redrive(pg_temp.id('a'));
select is(pg_temp.refuse(), '{"n":1}', 'an undoing is not undone');

select rdq.start_run('redrive', '{"queue": "billing", "where": "n=1"}', '{"patch": {"n": 2}}');
select pg_temp.send();
select pg_temp.take('b', pg_temp.marker('a', 6), '{"n": 2}');
select rdq.redrive(pg_temp.id('a'), patch => '{"m": 3}');
select is(pg_temp.refuse(), '{"n": 2}', 'only the last edit is undone');
select rdq.redrive(pg_temp.id('a'));
select is(pg_temp.refuse(), '{"n": 2}', 'and never one that was sent');

select count(pg_temp.take('many' || n, payload => '{"n":7}')) from generate_series(1, 12) n;
select r.run_id from rdq.start_run('redrive', '{"queue": "billing", "where": "n=7"}', '{"patch": {"n": 8}}') r \gset
select count(pg_temp.refuse()) from generate_series(1, 10);
select rdq.advance_run(:'run_id');
select rdq.resume_run(:'run_id');
select rdq.advance_run(:'run_id') from generate_series(1, 2);
select is(string_agg(rdq.payload_text(d.task_id), ''), '{"n": 8}{"n": 8}', 'a resume sends no letter without its patch') from rdq.due d;
select count(pg_temp.refuse()) from generate_series(1, 2);
select rdq.advance_run(:'run_id');
select ok(r.is_over and r.died = 12, 'and the run ends') from rdq.run_status(:'run_id') r;

select rdq.create_queue('plain');
select rdq.submit('plain', 'h', '{}'::text, error => '{"class": "PERMANENT"}') as id \gset
select rdq.redrive(:'id', patch => '{"n": 2}');
select rdq.fail(c.task_id, c.claim_token, 'DoesNotFit', error_class => 'PERMANENT') from rdq.claim('{plain}', 'worker', 1) c;
select is(rdq.payload_text(:'id'), '{"n": 2}', 'a handler''s error of that name undoes nothing');

select * from finish();
rollback;
