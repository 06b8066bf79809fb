begin isolation level read committed;
\ir ../helpers/withdraw.psql
select plan(2);

select pg_temp.remind('deleted', 'remind kim@shop.example'), pg_temp.withdraw('remind kim@shop.example');
select rdq.submit('q', 'h', 'cancelled', dedupe_key => 'remind lee', error => '{"class": "TRANSIENT"}', max_attempts => 5) as id \gset
select pg_temp.withdraw('remind lee');

select rdq.erase_many(array[:'id'::uuid]);
select is_empty($$ select from rdq.audit a where a::text like '%remind lee%' $$, 'with its task');
select rdq.erase_many('{}', terms => '{kim@shop.example}');
select is_empty($$ select from rdq.audit a where a::text like '%kim@%' $$, 'or by a term, if the task is gone');

select * from finish();
rollback;
