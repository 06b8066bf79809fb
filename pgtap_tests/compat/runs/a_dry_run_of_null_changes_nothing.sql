begin;
\ir ../../helpers/common.psql
select plan(3);

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}');
select is(state, 'DRY_RUN', 'a redrive') from rdq.redrive_where('q', dry_run => null);
select is(state, 'DRY_RUN', 'a purge') from rdq.start_purge('q', dry_run => null);
select rdq.purge_where('q', dry_run => null);
select is(count(*), 1::bigint, 'the dead letter is still there') from rdq.dead_letters('q');

select * from finish();
rollback;
