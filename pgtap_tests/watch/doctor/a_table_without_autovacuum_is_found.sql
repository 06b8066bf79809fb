begin;
\ir ../../helpers/common.psql
\ir ../../helpers/doctor.psql
select plan(4);

select is(pg_temp.found('table rdq.due'), null, 'autovacuum is on');
alter table rdq.due set (autovacuum_enabled = off);
select is(pg_temp.found('table rdq.due'), 'warning: autovacuum is switched off for it', 'it is switched off');
select lives_ok(d.advice, 'the advice can be pasted') from rdq.doctor() d where d.subject = 'table rdq.due';
select is(pg_temp.found('table rdq.due'), null, 'and switches it on');

select * from finish();
rollback;
