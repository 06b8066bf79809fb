\i sql/install.sql

create table rates (currency text primary key, to_eur numeric not null);
create table ledger (payment integer primary key, eur numeric not null);
insert into rates values ('EUR', 1), ('USD', 0.9);

create schema jobs;
create function jobs.book(id integer, amount numeric, currency text) returns void
language plpgsql as $$
begin
  insert into ledger values (id, amount * (select r.to_eur from rates r where r.currency = book.currency));
end $$;

select rdq.create_queue('import', '{"error_rules": [{"match": "sql.23*", "class": "PERMANENT"}]}');

create table staging as
select n as id, 10 as amount, case when n % 4 = 0 then 'usd' else 'EUR' end as currency
from generate_series(1, 1000) n;

select count(*) as rows, count(rdq.guard('import', 'jobs', 'book', to_jsonb(s))) as failed from staging s;

select dead, error_type, message from rdq.causes;

create temporary view rehearsal as
select outcome, writes, message, count(*)
from rdq.rehearse('jobs', array(select task_id from rdq.failures where queue = 'import'))
group by 1, 2, 3;

begin;
create or replace function jobs.book(id integer, amount numeric, currency text) returns void
language plpgsql as $$
begin
  insert into ledger select id, amount * r.to_eur from rates r where r.currency = book.currency;
end $$;
table rehearsal;
rollback;

begin;
create or replace function jobs.book(id integer, amount numeric, currency text) returns void
language plpgsql as $$
begin
  insert into ledger values (id, amount * (select r.to_eur from rates r where r.currency = upper(book.currency)));
end $$;
table rehearsal;
commit;

select matched from rdq.start_run('redrive', '{"queue": "import"}');
call rdq.work('{import}', 'jobs');

select count(*) as booked from ledger;
table rdq.causes;
