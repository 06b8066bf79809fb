begin;
select plan(1);

select is(
  jsonb_strip_nulls(to_jsonb(rdq._new_submission(
    id => '00000000-0000-0000-0000-000000000001', queue => 'q', handler => 'h', handler_version => 'v', payload => 'p',
    content_type => 'c', headers => '{"a": "b"}', max_attempts => 2, give_up_at => '2003-01-01Z', dedupe_key => 'k',
    created_at => '2001-01-01Z', run_at => '2002-01-01Z', lane => 'l', seq => 3
  ))),
  jsonb_build_object(
    'id', '00000000-0000-0000-0000-000000000001', 'queue', 'q', 'handler', 'h', 'handler_version', 'v', 'payload', 'p'::bytea,
    'content_type', 'c', 'headers', '{"a": "b"}'::jsonb, 'max_attempts', 2, 'give_up_at', '2003-01-01Z'::timestamptz,
    'dedupe_key', 'k', 'created_at', '2001-01-01Z'::timestamptz, 'run_at', '2002-01-01Z'::timestamptz, 'lane', 'l', 'seq', 3
  ),
  'although the row is built by position');

select * from finish();
rollback;
