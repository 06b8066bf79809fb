begin;
\ir ../helpers/recovery.psql
select plan(22);

-- Plays calls, and returns how many letters recovery has then. A call is a lane and a status, as in a:404, and any other word is a
-- time that passes.
create function pg_temp.taken(story text) returns bigint
language plpgsql
as $$
declare
  word text;
  letters bigint;
begin
  foreach word in array string_to_array(story, ' ') loop
    if word like '%:%' then
      perform pg_temp.up(), pg_temp.down(split_part(word, ':', 2)::integer) where word not like '%:200';
      perform pg_temp.up() where word like '%:200';
      perform pg_temp.put(split_part(word, ':', 1)), pg_temp.work();
    else
      perform pg_temp.pass(word::interval);
    end if;
    -- No probe comes between the calls.
    update rdq.incident_record set not_before = now() + '1 day';
    perform pg_temp.tick();
  end loop;
  letters := (select coalesce(sum(r.tasks), 0) from rdq.recoveries() r where r.error_type <> 'http.503');
  raise sqlstate 'P0004';
exception when sqlstate 'P0004' then
  return letters;
end
$$;

select is(pg_temp.taken(c.story), c.letters::bigint, c.what)
from (
  values
    (0, 'a 404 among successes is its own', 'a:200 a:404 a:200 6min'),
    (0, 'so are four in a row', 'a:200 a:404 a:404 a:404 a:404 a:200 6min'),
    (6, 'the fifth takes them along, and later ones join', 'a:200 a:404 a:404 a:404 a:404 a:404 a:404'),
    (0, 'a success between ends a streak', 'a:200 a:404 a:404 a:404 a:200 a:404 a:404 a:200'),
    (2, 'two count after a minute without a success in their lane', 'a:200 a:404 70s b:200 a:404'),
    (2, 'or before one', 'a:200 a:404 a:404 4min b:200 2min'),
    (1, 'another error is the second', 'a:200 a:503 70s b:200 a:404'),
    (1, 'also if it comes much later', 'b:200 a:404 b:200 1h b:200 a:503'),
    (0, 'but not at once after a success', 'a:200 a:503 a:404'),
    (0, 'one does not count while other lanes work', 'b:200 4min a:404 4min b:200 1h'),
    (1, 'but it does if nothing has succeeded for five minutes', 'b:200 6min a:404'),
    (1, 'or then does not', 'b:200 a:404 6min'),
    (3, 'so it does in each of many lanes', 'a:200 b:404 c:404 d:404 6min'),
    (0, 'a redirect does not count where nothing has ever succeeded', 'b:200 a:302 a:302 a:302 a:302 a:302 a:302 1h'),
    (0, 'nor among successes', 'a:200 a:302 a:200 6min'),
    (1, 'but in a lane that has worked and is silent, whatever others do', 'a:200 6min b:200 a:302'),
    (1, 'and in one that has had another error', 'a:503 70s a:307')
) c (letters, what, story);

savepoint empty;
select pg_temp.down(404, '[13579]$'), pg_temp.lose('_', 20), pg_temp.lose('_', 20), pg_temp.live('6 minutes');
select is(pg_temp.recovering(), '', 'the successes of the same report count, also without a lane');

rollback to empty;
select rdq.alter_queue('q', '{"keep_succeeded": 0}'), pg_temp.down(404), pg_temp.lose('a', 9, 1), pg_temp.live('6 minutes');
select is(pg_temp.recovering(), '', 'where successes are not kept, rdq cannot know');

rollback to empty;
select pg_temp.down(503), pg_temp.lose('a'), pg_temp.down(302), pg_temp.pass('2 days'), pg_temp.lose('a'), pg_temp.live('25 hours');
select pg_temp.lose('a');
select is(pg_temp.recovering(), 'a RESTING 1', 'once that other error is given up, redirects alone take no more letters');

rollback to empty;
select pg_temp.lose('a'), pg_temp.pass('6 minutes'), pg_temp.down(302), pg_temp.lose('a b');
select alike(pg_temp.hear('0'), '%rdq keeps trying until % UTC, but has not taken all of them.', 'the chat is not promised too much');
select pg_temp.up(), pg_temp.live('6 minutes');
select alike(pg_temp.hear('0'), '''a'' is back: 1 of 1 delivered.% Still dead in other lanes: 1 task.', 'and hears what is left');

select * from finish();
rollback;
