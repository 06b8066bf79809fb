begin;
\ir ../../helpers/patience.psql
select plan(4);

create function pg_temp.is_in_doubt_after(variadic failures text[]) returns boolean
language plpgsql
as $$
declare
  id constant uuid := pg_temp.new_task();
  claim record;
begin
  perform pg_temp.attempt(id, failure) from unnest(failures) failure;
  perform clock.skip('10 minutes');
  select * into claim from rdq.claim('{q}', 'tester', lease => '1 hour');
  return (select r.in_doubt from rdq.redelivery(id, claim.claim_token) r);
end
$$;

\set unavailable '{"type": "http.503", "chains": [[{"status": 503}]]}'
\set too_many '{"type": "http.429", "chains": [[{"status": 429}]]}'
select is(pg_temp.is_in_doubt_after(:'unavailable'), true, 'the receiver may still be working after a 503');
select is(pg_temp.is_in_doubt_after(:'unavailable', :'too_many'), true, 'a later answer does not tell otherwise');
select is(
  pg_temp.is_in_doubt_after('{"type": "HTTPError", "chains": [[{"status": 503, "headers": {"server": "envoy"}}]]}'), true,
  'so it may if a handler has got the 503'
);
select is(pg_temp.is_in_doubt_after(:'too_many'), false, 'a 429 leaves no doubt');

select * from finish();
rollback;
