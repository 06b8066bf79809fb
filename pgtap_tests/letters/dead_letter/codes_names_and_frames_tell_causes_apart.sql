begin;

create temporary table sample (is_same boolean, template text, one text, other text, is_stack boolean default false);
insert into sample values
  (false, 'Client error ''%s'' for url ''https://a.example.com/x''', '410 Gone', '422 Unprocessable Entity'),
  (false, 'Request failed with status code %s', '401', '503'),
  (false, 'POST /v1/orders/7 -> %s', '500', '503'),
  (false, 'exit status %s', '1', '137'),
  (false, 'answer: {"error": {"code": "%s"}}', 'card_declined', 'rate_limited'),
  (false, E'body "{\\"message\\":\\"%s\\"}"', 'Invalid API key', 'Plan too small'),
  (false, 'violates unique constraint "%s"', 'users_email_key', 'users_login_key'),
  (false, 'UNIQUE constraint failed: users.%s', 'email', 'zip'),
  (false, '"%s" is required', 'email', 'name'),
  (false, 'missing fields: %s', 'email, name', 'sku, price'),
  (false, 'cannot reach %s', 'Stripe', 'Redis'),
  (false, 'query failed: %s', 'ORA-00001', 'ORA-00060'),
  (false, 'ACH return %s for payment 7', 'R01', 'R02'),
  (false, 'transfer 7 rejected: %s', 'AC04', 'AM04'),
  (false, 'provider error %s', 'E1042', 'E1043'),
  (true, 'seat %s is taken', 'A12', 'C31'),
  (true, '%s: out of stock', 'SKU-00001', 'SKU-00060'),
  (true, 'Error: %s not found', 'C1042', 'C1043'),
  (true, 'coupon code %s has expired', 'XM2025', 'BF2026'),
  (true, 'order %s is gone', '404', '500'),
  (true, 'got %s bytes', '404', '500'),
  (true, 'zip code %s is unknown', '1010', '8001'),
  (true, '550 5.1.1 <%s>: rejected', 'anna@example.org', 'bo.li@mail.example.com'),
  (true, 'getaddrinfo ENOTFOUND %s', 'a.example.com', 'shop.io'),
  (true, 'open %s: no such file', '/srv/a/b.pdf', '/srv/c/annual report.csv'),
  (true, E'duplicate key\nDETAIL:  Key (login)=(%s) already exists.', 'anna', 'bo'),
  (true, 'over quota: tenant=%s', 'anna', 'bo'),
  (true, 'unknown products: %s', 'elm, oak', 'ash, fir, yew');
insert into sample values
  (true, E'  File "/srv/%s, in f\n    g()\nE: m', '41/a.py", line 3', '42/a.py", line 9', true),
  (true, E'  File "/a.py", line 1, in f\n  File "/v/site-packages/%s.py", line 1, in g\nE: m', 'x', 'y', true),
  (false, E'  File "/a.py", line 1, in f\n    order["%s"]\nE: m', 'sku', 'price', true),
  (false, E'  File "/v/site-packages/shop/a.py", line 1, in %s\nE: m', 'f', 'g', true),
  (false, E'%s: x\n\nThe above exception was the direct cause of the following exception:\n\nE: m', 'KeyError', 'OSError', true),
  (false, E'E: m\n\tat org.acme.A.f(A.java:1)\nCaused by: F: %s\n\t... 1 more', 'refused', 'timed out', true),
  (true, E'E: m\n\tat org.apache.%s(B.java:1)\n\tat org.acme.A.f(A.java:1)', 'B.g', 'C.h', true),
  (false, E'E: m\n    at %s (/srv/a.js:1:2)', 'sender', 'recipient', true),
  (true, E'E: m\n    at %s', 'f (/srv/41/a.js:1:2)', 'async f (/srv/42/a.js:7:9)', true),
  (false, E'goroutine 1:\nmain.%s(0xc0)\n\t/srv/main.go:9 +0x1d', 'street', 'zip', true),
  (true, E'goroutine 1:\nmain.f(%s)\n\t/srv/main.go:9 +0x1d', '0xc0, {0xa}', '0xdead', true);

select plan(count(*)::integer + 3) from sample;

select is(
  count(distinct rdq._single_fingerprint(
    'h', 'E', case when not s.is_stack then f.content end, case when s.is_stack then f.content end, null
  )) = 1,
  s.is_same, format('%s: %s · %s', translate(s.template, E'\n\t', '  '), s.one, s.other))
from sample s
cross join lateral (values (format(s.template, s.one)), (format(s.template, s.other))) f (content)
group by s.is_same, s.template, s.one, s.other;

select isnt(
  rdq._single_fingerprint('h', 'E', 'refused: 7 Account Closed', '  at f (/a.js:1:2)', null),
  rdq._single_fingerprint('h', 'E', 'refused: 7 Account Frozen', '  at f (/a.js:1:2)', null),
  'words with capitals count, also beside frames');
select is(
  rdq.fingerprint('h', 'E', 'order 42 of ''bob'' failed'),
  left(encode(sha256(convert_to(E'h\nE\norder <id> of <value> failed', 'UTF8')), 'hex'), 16),
  'a plain message without a stack has the fingerprint of every earlier version');
select is(
  (
    select count(rdq._single_fingerprint('h', 'E', t.content, t.content, null))
    from unnest(array['"', '''', E'\\', E'\x1f', '("a b c ', '404 ', '=', 'a.', E'\n', '  File "', E'\n\tat ', E'\nCaused by: ']) p (piece)
    cross join lateral repeat(p.piece, 65536 / length(p.piece)) t (content)
  ),
  12::bigint, 'any text has a fingerprint');

select * from finish();
rollback;
