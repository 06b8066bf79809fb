begin;
\ir ../../helpers/common.psql
\ir ../../helpers/rows.psql
select plan(12);

create table shop.orders (id integer, notes text);
create function pg_temp.write(arguments text, timing text default 'after', level text default 'row') returns text
language sql
return format('create trigger hook %s insert on shop.orders for each %s execute function rdq.submit_row(%s); '
  'insert into shop.orders values (1, repeat(''x'', 2000))', timing, level, arguments);

select alike(concat_ws(' ', e.code, e.message), v.says, v.says)
from (values
  (pg_temp.write('hooks, h'), 'RD006 the payload has % bytes%'),
  (pg_temp.write('absent, h'), 'RD001 %'),
  (pg_temp.write('hooks, "No name"'), 'RD002 handler is not a valid name%'),
  (pg_temp.write(''), 'RD002 trigger "hook" on shop.orders must %'),
  (pg_temp.write('hooks'), 'RD002 % name a queue and a handler'),
  (pg_temp.write('hooks, h', timing => 'before'), 'RD002 % after the write%'),
  (pg_temp.write('hooks, h', level => 'statement'), 'RD002 % for each row%'),
  (pg_temp.write('hooks, h, id'), 'RD002 % argument: ''id'''),
  (pg_temp.write('hooks, h, "columns="'), 'RD002 % argument: ''columns='''),
  (pg_temp.write('hooks, h, "lane=id", "lane=notes"'), 'RD002 % argument: ''lane=notes'''),
  (pg_temp.write('hooks, h, "lane=ID"'), 'RD002 % column "ID", which is missing or virtual'),
  (pg_temp.write('hooks, h, "columns=id,note"'), 'RD002 % column "note", which is missing or virtual')
) v (statement, says)
cross join lateral pg_temp.error_of(v.statement) e;

select * from finish();
rollback;
