begin;
\ir ../../helpers/common.psql
\ir ../../helpers/rows.psql
select plan(2);

-- That rdq has the rights of the shop is no reason to trust the shop.
select nspowner::regrole as rdq_owner from pg_namespace where nspname = 'rdq' \gset
grant rdq_test_shop to :rdq_owner;

set local role rdq_test_shop;
create function shop.is_own_role() returns boolean language plpgsql immutable
as $$ begin assert current_user = 'rdq_test_shop'; return true; end $$;
create type shop.state as enum ('open');
create type shop.span as range (subtype = integer);
create domain shop.amount as integer check (shop.is_own_role());
create domain shop.checked as shop.state check (shop.is_own_role());
create type shop.item as (r shop.checked, v shop.amount, "a ""%s" text);
create domain shop.checked_item as shop.item check (shop.is_own_role());
create function shop.as_json(shop.state) returns json language sql return to_json(current_user);
create function shop.as_json(shop.span) returns json language sql return to_json(current_user);
create function shop.as_text(shop.state) returns text language sql return current_user;
create cast (shop.state as json) with function shop.as_json(shop.state) as implicit;
create cast (shop.span as json) with function shop.as_json(shop.span);
create cast (shop.state as text) with function shop.as_text as implicit;

create table shop.sample (number serial, type text, literal text, expected jsonb);
insert into shop.sample (type, literal, expected) values
  ('shop.state', 'open', '"open"'), ('shop.state', null, 'null'), ('shop.checked', 'open', '"open"'), ('shop.span', '[1,3)', '"[1,3)"'),
  ('shop.state[]', '{open,null}', '["open", null]'), ('shop.state[]', '{{open},{open}}', '[["open"], ["open"]]'),
  ('shop.state[]', '{}', '[]'), ('shop.amount', '1', '1'), ('shop.amount[]', '{1}', '[1]'),
  ('shop.checked_item', '(open,1,)', jsonb_build_object('r', 'open', 'v', 1, 'a "%s', null)),
  ('shop.item[]', '{"(open,,)"}', jsonb_build_array(jsonb_build_object('r', 'open', 'v', null, 'a "%s', null))),
  ('timestamptz', '2026-01-02 03:00Z', '"2026-01-02T03:00:00+00:00"'), ('daterange', '[2026-01-02,)', '"[2026-01-02,)"'),
  ('interval', '1 day', '"1 day"'), ('float8', '1.2345', '1.2345'), ('bytea', 'A', to_jsonb(E'\\x41'::text));

set local timezone = 'Pacific/Apia';
set local datestyle = 'German';
set local intervalstyle = 'iso_8601';
set local extra_float_digits = -15;
set local bytea_output = 'escape';
do $$
declare
  s shop.sample;
begin
  for s in table shop.sample loop
    execute format('create table shop.%1$I (gone integer, c %2$s); alter table shop.%1$I drop gone; '
      'create trigger hook after insert on shop.%1$I for each row execute function rdq.submit_row(hooks, h); '
      'insert into shop.%1$I values (%3$L)', s.number, s.type, s.literal);
  end loop;
end
$$;
reset role;
select bag_eq($$ select (payload ->> 'table')::integer, payload #> '{new,c}' from sent $$, 'select number, expected from shop.sample');

alter type shop.state owner to :rdq_owner;
insert into shop."1" values ('open');
select is(count(*), 1::bigint, 'the cast of a type of the owner of rdq is used')
from sent where payload ->> 'table' = '1' and payload #>> '{new,c}' <> 'open';

select * from finish();
rollback;
