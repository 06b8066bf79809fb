begin;
\ir ../../helpers/recovery.psql
select plan(38);

create temporary table example (lane text, is_denial boolean, failure jsonb);
insert into example values
  ('a', true, '{"type": "http.402", "class": "PERMANENT"}'),
  ('b', true, '{"type": "grpc.PERMISSION_DENIED"}'),
  ('c', true, '{"type": "httpx.HTTPStatusError", "chains": [[{"status": 403, "headers": {}}]]}'),
  ('d', true, '{"type": "StatusError", "chains": [[{"type": "Wrapper"}, {"status": 401}]]}'),
  ('e', true, '{"type": "openai.AuthenticationError", "hints": [{"status": 401}]}'),
  ('f', true, '{"type": "ClientError", "class": "PERMANENT", "cause": "s3", "hints": [{}, {"status": 403}]}'),
  ('g', true, '{"type": "RpcError", "hints": [{"codes": ["Wrapper", "UNAUTHENTICATED"]}]}'),
  ('h', true, '{"type": "DatabaseError", "hints": [{"codes": ["28P01"]}]}'),
  ('i', true, '{"type": "psycopg.OperationalError", "message": "FATAL:  password authentication failed for user"}'),
  ('j', true, '{"type": "Transient", "message": "Error code: 401 - invalid x-api-key"}'),
  ('k', true, '{"type": "HTTPError", "message": "403 Client Error", "detail": [1], "hints": [{"status": 403}]}'),
  ('ka', true, '{"type": "anthropic.BadRequestError", "message": "Error code: 400 - Your credit balance is too low"}'),
  ('kb', true, '{"type": "Transient", "message": "401, message=''Unauthorized'', url=''/orders''"}'),
  ('kc', true, '{"type": "Transient", "message": "An error occurred (403) when calling the HeadObject operation"}'),
  ('kd', true, '{"type": "ClientError", "hints": [{"status": 400, "codes": ["AccessDeniedException"]}]}'),
  ('ke', true, '{"type": "botocore.exceptions.NoCredentialsError", "message": "Unable to locate credentials"}'),
  ('kf', false, '{"type": "Transient", "message": "An error occurred (404) when calling the HeadObject operation"}'),
  ('kg', true, '{"message": "Error code: 429 - You exceeded your current quota, please check your plan and billing"}'),
  ('kh', false, '{"type": "openai.RateLimitError", "message": "Error code: 429 - Rate limit reached for requests"}'),
  ('ki', false, '{"message": "429 You exceeded your current quota. See /gemini-api/docs/rate-limits."}'),
  ('kj', true, '{"message": "[SSL: TLSV1_ALERT_UNKNOWN_CA] tlsv1 alert unknown ca (_ssl.c:2580)"}'),
  ('kk', true, '{"message": "remote error: tls: certificate required"}'),
  ('kl', true, '{"message": "remote error: tls: expired certificate"}'),
  ('km', true, '{"message": "Received fatal alert: bad_certificate"}'),
  ('kn', false, '{"message": "Received fatal alert: internal_error"}'),
  ('ko', false, '{"message": "certificate verify failed: certificate has expired"}'),
  ('kp', false, '{"message": "unknown certificate of origin for order 7"}'),
  ('l', false, '{"type": "http.404", "class": "PERMANENT"}'),
  ('m', false, '{"type": "ApiError", "hints": [{"status": 429}]}'),
  ('n', false, '{"type": "KeyError", "message": "order 401 has no address"}'),
  ('o', false, '{"type": "ApiError", "message": "Error code: 4012"}'),
  ('p', false, '{"type": "ApiError", "hints": [7, null, {"status": {}, "codes": [[], null]}], "chains": "x"}'),
  ('q', false, '{}');
insert into outage select '^' || e.lane, e.failure from example e;
select pg_temp.put(e.lane) from example e;
select pg_temp.work();

select is(rdq._is_denial(a), e.is_denial, e.failure::text)
from example e join rdq.attempt a on a.task_id = pg_temp.id(e.lane || '1');
select is(rdq._is_denial(null), false, 'no attempt is no denial');
select is(h.detail, '{"rdq_denial": "401"}', 'the status of a hint is kept') from rdq.history(pg_temp.id('e1')) h;
select is(h.error_class, 'AMBIGUOUS', 'and changes no class') from rdq.history(pg_temp.id('e1')) h;
select is(h.detail, '[1]', 'the detail of a handler stays as it is') from rdq.history(pg_temp.id('k1')) h;
select is(h.detail, null, 'other hints are not kept') from rdq.history(pg_temp.id('m1')) h;

select * from finish();
rollback;
