begin;
set local client_encoding = 'UTF8';
\ir ../../helpers/common.psql
\ir ../../helpers/orders.psql
select no_plan();

select rdq.create_queue('q');
select pg_temp.refuse(p.payload::jsonb)
from unnest(array[
  '{"currency": "NOR", "order": "12345", "amount": 1999, "größe": 5, "items": [{"sku": "a"}, {"sku": "b"}], "gift": true, "zip": "01234"}',
  '{"currency": "NOK", "order": 12345, "amount": 1999.0, "items": [{"count": 1}], "name": "o''hara", "tags": ["red"], "zip": "1234"}',
  '{"currency": "SEK", "order": "7", "amount": 5, "url": "http://x?a=1&b=2", "name": "this or that", "note": null, "@type": ""}'
]) p (payload);

-- The currencies of the matches, or the refusal.
create function pg_temp.selected(condition text) returns text
language plpgsql
as $$
begin
  return (
    select coalesce(string_agg(p.payload ->> 'currency', ' ' order by p.payload ->> 'currency'), 'none')
    from rdq.dlq_list(jsonb_build_object('queue', 'q', 'where', condition)) d
    join rdq.payloads p using (task_id)
  );
exception when sqlstate 'RD002' then
  return sqlerrm;
end
$$;

select is(pg_temp.selected(c.typed), c.currencies, c.typed)
from (
  values
    ($$currency='NOR'$$, 'NOR'), ('currency="NOR"', 'NOR'), ('currency == NOR', 'NOR'), (E'\tcurrency\u00a0=\u00a0NOR\u00a0\r\n', 'NOR'),
    ('.currency=NOR', 'NOR'), ('$.currency=NOR', 'NOR'), ('currency=nor', 'none'), ('curency=NOR', 'none'),
    ('amount=1999 AND currency=NOK', 'NOK'), (E'amount=1999\nAnd  currency="NOK" and zip=1234', 'NOK'),
    ('order=12345', 'NOK NOR'), ('order="12345"', 'NOR'), ('order=12345 and order=(number)', 'NOK'),
    ('amount=1999', 'NOK NOR'), ('amount=1999.0', 'NOK NOR'), ('amount=1.999e3', 'NOK NOR'), ('zip=01234', 'NOR'), ('zip=1234', 'NOK'),
    ('größe=5', 'NOR'), ('"@type"=""', 'SEK'), ('gift=true', 'NOR'), ('note=null', 'SEK'), ('currency=null', 'none'),
    ($$name=o'hara$$, 'NOK'), ($$name='o''hara'$$, 'NOK'), ('name=this or that', 'SEK'), ('url=http://x?a=1&b=2', 'SEK'),
    ('name="a;b"', 'none'), ('name=New York', 'none'),
    ('items.sku=b', 'NOR'), ('items[*].sku=b', 'NOR'), ('items.sku=(absent)', 'NOK SEK'), ('items[*].sku=(absent)', 'NOK SEK'),
    ('tags[*]=red', 'NOK'), ('tags=(array)', 'NOK'), ('tags=(string)', 'none'), ('*=SEK', 'SEK'), ('$=(absent)', 'none')
) c (typed, currencies);

select alike(pg_temp.selected(c.typed), 'where%' || c.refusal || '%', left(c.typed, 60))
from (
  values
    ('items.0.sku=(absent)', 'passes an array without [*]'), ('items.unit=(absent)', 'passes an array without [*]'),
    ('items[0].sku=a', 'by its position'), ('@type=a', 'needs straight double quotes'), ('“currency”=NOR', 'is no field'),
    ('items..sku=a', 'is no field'), ('=NOR', 'no field before'), ('', 'no = after'), ('currency', 'no = after'),
    ('currency is null', 'no = after'), ('not currency=NOR', 'no = after'), ('currency=NOR and', 'no = after'),
    ('currency!=NOR', 'not with !='), ('currency <> NOR', 'not with <>'), ('amount>=5', 'not with >='), ('currency:NOR', 'not with :'),
    ('currency=', 'is missing'), ('currency=“NOR”', 'typographic'), ('currency=‘NOR’', 'typographic'), ('currency="NOR', 'no closing quote'),
    ($$currency='NOR$$, 'no closing quote'), (E'name="C:\\dir"', 'no JSON string'),
    ($$currency='NOR';$$, 'only "and" can follow'), ('currency="NOR" or currency="SEK"', 'only "and" can follow'),
    ('currency=NOR;', 'one text'), ('currency=NOR or currency=SEK', 'one text'), ('currency=NOR OR SEK', 'one text'),
    ('currency=NOR,SEK', 'one text'), ('currency=NO*', 'one text'), ('currency=NOR amount=5', 'one text'),
    ('currency=NOR && amount=5', 'one text'), ('currency=(missing)', 'one text'), ('note=NULL', 'one text'), ('tags=["red"]', 'one text'),
    ('amount="1999"', 'has the type number'), ('amount=01999', 'has the type number'), ('gift=True', 'has the type boolean'),
    ('tags=red', 'has the type array'), (repeat('a.', 33) || 'a=1', '32 steps'), ('a=' || repeat('x', 999), '1000 characters')
) c (typed, refusal);
select unalike(pg_temp.selected(t.typed), '%secret%', 'no refusal repeats a value')
from unnest('{a!=secret,a=secret;,amount=secret,a secret,a=“secret”}'::text[]) t (typed);

select throws_ok($$select rdq.start_run('purge', '{"queue": "q", "where": "curency=(absent)"}')$$, 'RD002', null, 'a typo purges nothing');
select rdq.submit('q', 'charge', '{"iban": "x"}'::jsonb);
prepare purge as select from rdq.preview_run('purge', '{"queue": "q", "where": "iban=(absent)"}');
select lives_ok('purge', 'a waiting task shows that a field exists');
select rdq.complete(c.task_id, c.claim_token) from pg_temp.claim_one('q') c;
select lives_ok('purge', 'and so does a success');

select rdq.submit('q', 'ship', '{"currency": "DKK", "amount": "many", "rare": 1}'::jsonb, error => '{"type": "Old", "class": "PERMANENT"}');
select pg_temp.write_dead('q', 1000);
select is(pg_temp.selected('amount=many'), 'DKK', 'a rare value is found behind what the check reads');
select is((select matched from rdq.preview_run('purge', '{"queue": "q", "handler": "ship", "where": "rare=(absent)"}')), 0::bigint,
  'and the other conditions lead it to old letters');

select * from finish();
rollback;
