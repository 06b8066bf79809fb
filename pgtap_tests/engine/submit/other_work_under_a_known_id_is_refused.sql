begin;
\ir ../../helpers/roles.psql
select plan(9);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x') as id, gen_random_uuid() as twice \gset
prepare again as select rdq.submit('q', $1, $2::text, task_id => :'id');

select throws_ok($$execute again('i', 'x')$$, 'RD011', format('task_id %s was already submitted with another handler', :'id'));
select throws_ok($$execute again('h', 'y')$$, 'RD011', format('task_id %s was already submitted with another payload', :'id'));
select throws_ok(
  format($$ select rdq.submit_many('q', '{h,h}', '{x,y}'::bytea[], null, array[%1$L, %1$L]::jsonb[]) $$,
    jsonb_build_object('task_id', :'twice')),
  'RD011', format('tasks[1]: task_id %s was already submitted with another payload', :'twice'));

select rdq.cancel(:'id');
select rdq.redrive(:'id', 'y', to_handler => 'i');
select rdq.cancel(:'id');
select rdq.redrive(:'id', 'z');
select rdq.cancel(:'id');
select rdq.start_run('redrive', '{"queue": "q"}', '{"to_handler": "j", "slow_start": false}');
select lives_ok($$execute again('h', 'x')$$, 'the first submit can be repeated after any number of edits');
select throws_ok($$execute again('h', 'z')$$, 'RD011', null, 'another payload is still refused');
select throws_ok($$execute again('j', 'x')$$, 'RD011', null, 'and another handler');

-- An export needs the hash, or a repeated submit would be refused after the import. But it confirms a guess.
select pg_temp.create_role('viewer'), pg_temp.create_role('inspector');
select format('select strpos(rdq.envelope(%L)::text, %L) > 0', :'id', encode(sha256('x'), 'hex')) as shows_hash \gset
select is(pg_temp.as_role('rdq_test_inspector', :'shows_hash'), 'true', 'whoever may read the payload is shown its first hash');
select is(pg_temp.as_role('rdq_test_viewer', :'shows_hash'), 'false', 'a viewer is not');
select rdq.alter_queue('q', '{"redact": ["$.pin"]}');
select is(pg_temp.as_role('rdq_test_inspector', :'shows_hash'), 'false', 'nor is anybody from whom a part is hidden');

select * from finish();
rollback;
