begin;
select plan(6);

select rdq.end_session('a', now() + interval '1 hour'), rdq.end_session('b', now() - interval '23 hours');
select lives_ok($$ select rdq.end_session('a', now() + interval '1 hour') $$, 'a session can be ended twice');
select ok(rdq.session_has_ended('a', now() + interval '1 hour'), 'it has ended');
select ok(not rdq.session_has_ended('b', now() + interval '1 hour'), 'another has not');

insert into rdq.ended_session (expires_at, id) select now() - interval '25 hours', int4send(n) from generate_series(1, 150) n;
select rdq.end_session('c', now());
select is((select count(*) from rdq.ended_session), 53::bigint, 'one call deletes at most a hundred old rows');
select rdq.end_session('c', now());
select results_eq('select id from rdq.ended_session order by id', $$ values ('a'::bytea), ('b'), ('c') $$, 'the next deletes the rest');

select throws_ok($$ select rdq.end_session('d', 'infinity') $$, 'RD002', null, 'no row is kept for ever');

select * from finish();
rollback;
