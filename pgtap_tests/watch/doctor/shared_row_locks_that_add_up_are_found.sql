begin;
select plan(4);

select is_empty($$ select * from rdq._doctor_multixacts(rdq._multixact_members()) $$, 'a new server has room');
select cmp_ok(rdq._multixact_members(), '>=', 0::numeric, 'and an estimate');

select (current_setting('server_version_num')::integer < 190000)::integer as warnings \gset
select is(count(*)::integer, :warnings, 'a third is worth a warning, where members have a limit')
from rdq._doctor_multixacts(1.5e9) d
where d.finding like '%about 35 %';
select is(count(*)::integer, :warnings, 'the advice gives a setting a value in its range')
from rdq._doctor_multixacts(3e9) d
join pg_settings s on s.name = substring(d.advice from 'set ([a-z_]+)')
where substring(d.advice from '= ([0-9]+);')::bigint between s.min_val::bigint and s.max_val::bigint;

select * from finish();
rollback;
