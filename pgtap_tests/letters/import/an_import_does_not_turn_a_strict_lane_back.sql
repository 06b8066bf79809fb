begin;
\ir ../../helpers/lanes.psql
\ir ../../helpers/envelopes.psql
select plan(13);

create temporary table kept (lane text, envelope jsonb);

-- Lets the first task of a lane die, keeps its envelope, and purges it.
create function pg_temp.behead(lane text) returns void
language plpgsql
as $$
begin
  perform pg_temp.put(lane, 2), pg_temp.start(), pg_temp.fail(lane || 1, 'PERMANENT');
  insert into kept values (lane, pg_temp.taken_out(pg_temp.id(lane || 1)));
end
$$;

-- Imports that task again, and tells whether its lane waits for it.
create function pg_temp.blocks_again(lane text) returns boolean
language plpgsql
as $$
begin
  perform rdq.import_tasks(jsonb_build_array(k.envelope)) from kept k where k.lane = blocks_again.lane;
  return (select d.blocks from rdq.dead d where d.task_id = pg_temp.id(lane || 1));
end
$$;

select rdq.alter_queue('q', '{"lane_order": "strict"}');
select pg_temp.behead('a');
select is(pg_temp.blocks_again('a'), true, 'a lane that has not gone on waits for the letter again');
select rdq.start_run('redrive', '{"queue": "q", "lane": "a"}', '{"slow_start": false}');
select is(pg_temp.drain(), 'a1, a2', 'and runs in its order');

select pg_temp.behead('b'), pg_temp.drain();
select is(pg_temp.blocks_again('b'), false, 'one in which a later task has ended does not');
select throws_like($$ select rdq.redrive(pg_temp.id('b1')) $$, '%out of order%', 'so a redrive needs out_of_order');

select pg_temp.behead('c'), pg_temp.start();
select is(pg_temp.blocks_again('c'), false, 'nor one in which a later task runs');
select pg_temp.report('c2');

select pg_temp.put('d'), pg_temp.start(), pg_temp.fail('d1', 'PERMANENT');
insert into kept values ('d', rdq.envelope(pg_temp.id('d1')));
select rdq.skip(pg_temp.id('d1')), rdq.purge(pg_temp.id('d1'));
select is(pg_temp.blocks_again('d'), false, 'a skip since the export holds');

select pg_temp.put('e', 2);
select rdq.envelope(pg_temp.id('e1')) as pending \gset
select rdq.cancel(pg_temp.id('e1')), rdq.purge(pg_temp.id('e1')), pg_temp.drain();
select alike(pg_temp.imported(:'pending', true), 'RD004 %out of order%', 'a waiting task that was overtaken is refused');

select pg_temp.behead('f'), pg_temp.drain(), rdq.purge(pg_temp.id('f2'));
select is(pg_temp.blocks_again('f'), false, 'the later task may have been purged');
select pg_temp.behead('g'), pg_temp.drain(), rdq.alter_queue('q', '{"keep_succeeded": 0}');
select rdq.tick();
select is(pg_temp.blocks_again('g'), false, 'or deleted by retention');

select rdq.alter_queue('q', '{"lane_on_dead": "park"}');
select pg_temp.behead('h');
select is(pg_temp.blocks_again('h'), false, 'a task that the purge has freed is not parked');
select is(pg_temp.drain(), 'h2', 'but runs');

select pg_temp.put('i', 3), pg_temp.start(), pg_temp.fail('i1', 'PERMANENT'), pg_temp.start();
select jsonb_agg(pg_temp.taken_out(n.id) order by n.name desc) as lane from named n where n.lane = 'i' \gset
select count(*) from rdq.import_tasks(:'lane');
select is(r.done, 3::bigint, 'a parked lane comes back whole')
from rdq.start_run('redrive', '{"queue": "q", "lane": "i"}', '{"slow_start": false}') r;
select is(pg_temp.drain(), 'i1, i2, i3', 'and in its order');

select * from finish();
rollback;
