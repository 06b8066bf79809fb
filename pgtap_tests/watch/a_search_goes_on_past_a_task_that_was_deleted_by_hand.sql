begin;
select plan(3);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'needle', run_at => clock_timestamp() + interval '1 day') as needle \gset
select count(*) from rdq.submit_many('q', to_jsonb(array_fill('{"handler": "h", "payload": "hay"}'::jsonb, array[1000])));
delete from rdq.task t where t.id = (select d.task_id from rdq.due d order by d.due_at limit 1);

select s.hits, coalesce(s.page, '') as page from rdq.search('needle', 'q', 'PENDING') s \gset
select ok(:'hits'::jsonb = '[]' and :'page' <> '', 'the first page does not claim to be the last');
with recursive search as (
  select s.hits, s.page from rdq.search('needle', 'q', 'PENDING', after => nullif(:'page', '')) s
  union all
  select s.hits, s.page from search p, rdq.search('needle', 'q', 'PENDING', after => p.page) s where p.page is not null
)
select is(array_agg(h.hit ->> 'id'), array[:'needle'], 'and a later one has the task') from search s, jsonb_array_elements(s.hits) h (hit);

select rdq.create_queue('other');
select rdq.submit('other', 'h', 'x', error => '{"type": "E", "message": "needle"}') as gone \gset
delete from rdq.task t where t.id = :'gone';
select is(s.hits, '[]', 'what is left of it is no hit') from rdq.search('needle', 'other', 'PENDING') s;

select * from finish();
rollback;
