begin;
\ir ../../helpers/common.psql
\ir ../../helpers/rows.psql
select plan(5);

set local role rdq_test_shop;
create type shop.state as enum ('open');
create table shop.plain (id integer, raw json);
create table shop.typed (id integer, raw json, state shop.state);
create trigger hook after insert or update or delete on shop.plain for each row execute function rdq.submit_row(hooks, h, 'columns=id');
create trigger hook after insert on shop.typed for each row execute function rdq.submit_row(hooks, h, 'columns=id', 'lane=state');
select format('create table shop.wide (r shop.state, v text collate "C", "coalesce" text collate "POSIX", %s)',
  string_agg(format('c%s integer', n), ', '))
from generate_series(1, 110) n \gexec
create trigger hook after insert on shop.wide for each row execute function rdq.submit_row(hooks, h, 'lane=v');
create table shop.derived (id integer);
select 'alter table shop.derived add twice integer generated always as (id * 2) virtual'
where current_setting('server_version_num')::integer >= 180000 \gexec
create trigger hook after insert on shop.derived for each row execute function rdq.submit_row(hooks, h);
reset role;

select lives_ok($$
  insert into shop.plain values (1, E'"\\u0000"');
  update shop.plain set raw = '1';
  update shop.plain set raw = '1e999999';
  delete from shop.plain;
  insert into shop.typed values (1, E'"\\u0000"', 'open') $$, 'json that jsonb refuses does no harm if it is not sent');
select is(array[count(payload #> '{new,id}'), count(payload #> '{old,id}')], '{4,3}', 'and no row is missing') from sent;
select is((select payload -> 'new' from sent where lane = 'open'), '{"id": 1}', 'the column of the lane need not be sent');

insert into shop.wide values ('open', 'wide', 'x');
select is((select payload -> 'new' from sent where lane = 'wide'), to_jsonb(w), 'many columns, of any name and collation') from shop.wide w;

insert into shop.derived values (1);
select is(payload -> 'new', '{"id": 1}', 'a virtual column is left out, and not null') from sent where payload ->> 'table' = 'derived';

select * from finish();
rollback;
