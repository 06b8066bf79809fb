begin;
select plan(5);

select rdq.create_queue('q');
create temporary table sample as
select p.hex, p.text, rdq.submit('q', 'h', decode(p.hex, 'hex')) as id
from (values ('61c3bc0a', 'a' || chr(252) || chr(10)), ('', ''), ('ff', null), ('6100', null)) p (hex, text);

select is(rdq.payload_text(s.id), s.text, 'text: ' || s.hex) from sample s where s.text is not null;
select throws_ok(format('select rdq.payload_text(%L)', s.id), 'RD002', null, 'not text: ' || s.hex) from sample s where s.text is null;
select throws_ok('select rdq.payload_text(gen_random_uuid())', 'RD003', null, 'an unknown task');

select * from finish();
rollback;
