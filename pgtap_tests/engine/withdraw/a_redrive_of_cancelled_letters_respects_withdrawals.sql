begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue('q'), rdq.pause_queue('q');
select count(rdq.submit('q', 'h', 'x', dedupe_key => 'k' || n, error => '{"class": "CANCELLED"}'))
from generate_series(1, 30) n;
select run_id from rdq.start_run('redrive', '{"queue": "q", "dead_reason": "CANCELLED"}') \gset
select count(rdq.withdraw('q', 'k' || n)) from generate_series(1, 29) n;
select rdq.resume_queue('q');
select rdq.tick() from generate_series(1, 5);
select is(
  array(select dedupe_key from rdq.tasks where status = 'PENDING'), '{k30}',
  'a withdrawal takes cancelled letters out of a redrive that is under way');

select rdq.create_queue('visits');
select rdq.submit('visits', 'h', 'Monday', dedupe_key => 'k', error => '{"class": "PERMANENT"}');
select rdq.withdraw('visits', 'k');
select rdq.submit('visits', 'h', 'Tuesday', dedupe_key => 'k', error => '{"class": "CANCELLED"}');
select matches(warnings::text, '1 was withdrawn by its producer', 'the preview says what the redrive would overrule')
from rdq.preview_run('redrive', '{"queue": "visits", "dead_reason": "CANCELLED"}');
select rdq.start_run('redrive', '{"queue": "visits", "dead_reason": "CANCELLED"}');
select is(
  array(select convert_from(payload, 'UTF8') from rdq.claim('{visits}', 'w', 9)), '{Tuesday}',
  'of both, it sends the replacement');

select * from finish();
rollback;
