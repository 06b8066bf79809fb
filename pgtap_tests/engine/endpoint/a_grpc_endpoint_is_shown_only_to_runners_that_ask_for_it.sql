begin;
\ir ../../helpers/common.psql
select plan(16);

select rdq.create_queue('q');
select rdq.set_endpoint('q', 'a', 'https://example.org/charge');
select rdq.set_endpoint('q', 'b', 'grpcs://example.org/shop.v1.Payments/Charge', headers => '{"X-Tenant": "a"}',
  response_rules => '[{"status": "ALREADY_EXISTS", "class": "SUCCEEDED"}]');
select rdq.set_endpoint('q', 'c', 'grpc://[::1]:50051/Payments/Charge');

select is(array(select handler from rdq.callbacks_by_protocol('{q}', '{http}')), '{a}', 'HTTP shows no other endpoint');
select is(array(select handler from rdq.callbacks_by_protocol('{q}', '{grpc}')), '{b,c}', 'gRPC is with or without TLS');
select is(array(select handler from rdq.callbacks_by_protocol(null, '{http,grpc,other}')), '{a,b,c}', 'a runner names what it knows');

select is((pg_temp.error_of(format('select rdq.set_endpoint(%L, %L, %s)', 'q', 'h', arguments))).code, 'RD002', arguments)
from unnest(array[
  $$'grpc://example.org'$$,
  $$'grpc://example.org/Charge'$$,
  $$'grpc://example.org/a.B/C/D'$$,
  $$'grpc://example.org/a.B/C?x=1'$$,
  $$'grpc://me:secret@example.org/a.B/C'$$,
  $$'grpc://one,two/a.B/C'$$,
  $$'grpc://h/a.B/C', headers => '{"Grpc-Timeout": "1S"}'$$,
  $$'grpc://h/a.B/C', headers => '{"key-bin": "a"}'$$,
  $$'grpc://h/a.B/C', headers => '{"a!": "a"}'$$,
  $$'grpc://h/a.B/C', headers => jsonb_build_object('a', chr(9))$$,
  $$'grpc://h/a.B/C', response_rules => '[{"status": "404", "class": "TRANSIENT"}]'$$,
  $$'grpc://h/a.B/C', response_rules => '[{"status": "NOTFOUND", "class": "TRANSIENT"}]'$$,
  $$'https://h/', response_rules => '[{"status": "NOT_FOUND", "class": "TRANSIENT"}]'$$
]) as arguments;

select * from finish();
rollback;
