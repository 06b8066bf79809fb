begin;
\ir ../../helpers/common.psql
select plan(6);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x') as id \gset
do $$
begin
  for attempt in 1..5 loop
    perform rdq.cancel(c.task_id) from rdq.claim(array['q'], 'tester') c;
    perform rdq.redrive(d.task_id) from rdq.dead_letters d;
  end loop;
end
$$;

select is(array_agg(h.attempt_no), '{1,2,3,4,5}', 'all by default') from rdq.history(:'id') h;
select is(array_agg(h.attempt_no), '{4,5}', 'the last ones') from rdq.history(:'id', max_rows => 2) h;
select is(array_agg(h.attempt_no), '{2,3}', 'those before') from rdq.history(:'id', max_rows => 2, before => 4) h;
select is(array_agg(h.attempt_no), '{5}', 'before may be beyond the end') from rdq.history(:'id', 1, 99) h;
select throws_ok(format('select rdq.history(%L, 0)', :'id'), 'RD002', null, 'a page has a row');
select is(rdq.envelope(:'id', brief => true), rdq.envelope(:'id') - 'payload' - 'attempts', 'a brief envelope has the rest');

select * from finish();
rollback;
