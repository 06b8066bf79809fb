begin;
\ir ../helpers/recovery.psql
select no_plan();

create function pg_temp.give_up(facts jsonb) returns text
language plpgsql
as $$
declare
  id constant uuid := rdq.submit('q', 'h', 'a'::text, error => '{"type": "E", "class": "PERMANENT"}' || jsonb_build_object('gave_up', facts));
begin
  return (select d.reason || ' ' || d.error_class from rdq.dead d where d.task_id = id);
end
$$;

select rdq.alter_queue('q', '{"max_attempts": 9, "error_rules": [{"match": "Busy", "class": "TRANSIENT"}, {"match": "Bad", "class": "PERMANENT"}]}');
select is(pg_temp.give_up(c.facts::jsonb), c.letter, c.facts)
from (
  values
    ('{"class": "TRANSIENT"}', 'EXHAUSTED TRANSIENT'),
    ('{"type": "Busy"}', 'EXHAUSTED TRANSIENT'),
    ('{"chains": [[{"type": "E"}, {"type": "Busy"}]]}', 'EXHAUSTED TRANSIENT'),
    ('{"type": "E", "retried": true}', 'EXHAUSTED AMBIGUOUS'),
    ('{"class": "TRANSIENT", "expires": "2001-01-01T00:00:00Z"}', 'EXHAUSTED TRANSIENT'),
    ('{"type": "E", "retried": false}', 'PERMANENT PERMANENT'),
    ('{"type": "Bad", "retried": true}', 'PERMANENT PERMANENT'),
    ('{"class": "odd", "retried": true}', 'PERMANENT PERMANENT'),
    ('null', 'PERMANENT PERMANENT')
) c (facts, letter);
select is(pg_temp.live('5 minutes', 4), 4, 'recovery sends those that are exhausted and have not expired');

select pg_temp.down(503), pg_temp.give_up(jsonb_build_object('class', 'TRANSIENT', 'expires', now() + interval '1 hour'));
select cmp_ok(pg_temp.live('10 minutes', 7), '>', 1, 'one that will expire is probed');
select pg_temp.up();
select is(pg_temp.live('1 hour', 3), 0, 'but not beyond that time');
select rdq.redrive(d.task_id) from rdq.dead d where d.reason = 'EXHAUSTED';
select pg_temp.pass('1 day');
select is(pg_temp.work(), 2, 'which does not bind a redrive');

select rdq.alter_queue('q', '{"ambiguous_attempts": 1}'), pg_temp.give_up('{"retried": true}');
select is(pg_temp.live('10 minutes', 2), 0, 'what may have happened is not repeated where the queue forbids that');
select rdq.alter_queue('q', '{"recover": false}');
select is(pg_temp.give_up('{"class": "TRANSIENT", "retried": true}'), 'PERMANENT PERMANENT', 'without recover, all is permanent');

select * from finish();
rollback;
