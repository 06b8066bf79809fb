begin;
\ir ../../helpers/common.psql
select no_plan();

select is(rdq._redacted_message(c.message), c.shown, c.what)
from (
  values
    ('an id and a status', 'order 1234 failed with status 503', 'order <id> failed with status <id> (503)'),
    ('a row of PostgreSQL',
      E'null value in column "cents" violates not-null constraint\nDETAIL:  Failing row contains (kim, null).',
      'null value in column (cents) violates not-null constraint'),
    ('the input of Pydantic',
      E'1 validation error for Charge\ncents\n  Field required [type=missing, input_value={''code'': 737}, input_type=dict]',
      E'<id> validation error for Charge\ncents\n  Field required [type=missing, input_value=<value>]'),
    ('a payload whose keys are those of an error',
      'cannot ship {''status'': ''gold'', ''description'': ''a gift for Kim'', ''code'': 737}', 'cannot ship <value>'),
    ('the answer of FastAPI', 'HTTP 422: {"detail":[{"type":"missing","input":{"message":"for Kim only"}}]}',
      'HTTP <id> <value> (422)'),
    ('an object of Java', 'cannot ship Order{name=Kim Lee}', 'cannot ship Order<value>'),
    ('the template of a route', 'GET orders/{id} has failed', 'GET orders/{id} has failed'),
    ('the error of a service', 'Error code: 429 - {''error'': {''message'': ''Rate limit reached''}}',
      'Error code: <id> - {(error): {(message): (Rate limit reached)}} (429)'),
    ('a quotation whose end was cut off', 'status 404: no customer ''Kim Lee', 'status <id> no customer <value> (404)'),
    ('a code that is a secret', 'HTTP 402: wrong security code 737', 'HTTP <id> wrong security code <id> (402)'),
    ('the code of an error', 'failed with code 1042', 'failed with code <id> (1042)'),
    ('a row in the repr of an error', E'db: Violation(''duplicate key value here\\nDETAIL:  Key (name)=(Kim Lee) exists.'')',
      'db: Violation(<value>'),
    ('a row alone', 'Key (name)=(Kim Lee) already exists.', 'Key (name)='),
    ('German and Russian quotations', E'no \u201eKim Lee\u201c nor \u00abKim\u00bb here', 'no <value> nor <value> here'),
    ('a model and an element', 'cannot bill <Customer: Kim Lee> for <a>Kim</a>', 'cannot bill <Customer: <value>> for <a><value></a>'),
    ('an apostrophe', 'can''t find the customer''s order', 'can''t find the customer''s order'),
    ('half of an address', rpad('no', 192, ' no') || ' kim.lee', rpad('no', 192, ' no') || ' ...'),
    ('nothing', null, null)
) c (what, message, shown);

select is(rdq._redacted_stack(c.stack, c.message), c.shown, c.what)
from (
  values
    ('Python', 'kim',
      E'Traceback (most recent call last):\n  File "a.py", line 3, in f\n    g(x)\n    ~^^^\n  File "<string>", line 1\nE: kim\n',
      E'Traceback (most recent call last):\n  File "a.py", line 3, in f\n    g(x)\n  File "<string>", line 1'),
    ('a group of Python', 'two',
      E'  | G: two\n  +-+---- 1 ----\n    |   File "a.py", line 3, in f\n    |     g(x)\n    |   File "<s>", line 1, in g\n    | E: kim\n',
      E'    |   File "a.py", line 3, in f\n    |     g(x)\n    |   File "<s>", line 1, in g'),
    ('the text of a SyntaxError', 'bad', E'  File "<unknown>", line 1\n    {''card'': 4111\nSyntaxError: bad\n',
      '  File "<unknown>", line 1'),
    ('Java', 'x', E'E: x\n\tat a.B.c(B.java:3)\nCaused by: F: kim\n\tat java.base/a.D.<init>(Native Method)\n',
      E'\tat a.B.c(B.java:3)\n\tat java.base/a.D.<init>(Native Method)'),
    ('Node.js', 'x', E'Error: x\n    at async f (file:///a.mjs:3:4)\n    at /b.js:1:2 {\n  name: ''kim''\n}',
      E'    at async f (file:///a.mjs:3:4)\n    at /b.js:1:2'),
    ('Go', 'kim', E'panic: kim\nmain.f(0x4111)\n\t/a/main.go:3 +0x1d\n', E'\t/a/main.go:3'),
    ('SQL', 'kim', 'PL/pgSQL function f(text) line 3 at RAISE', 'PL/pgSQL function f(text) line 3 at RAISE'),
    ('a message that looks like a frame', E'no\n\tat kim(Lee)', E'E: no\n\tat kim(Lee)\n\tat a.B.c(B.java:3)', E'\tat a.B.c(B.java:3)'),
    ('another language', 'kim', '#0 a.php(3): f(''kim'')', null)
) c (what, message, stack, shown);

select is(
  rdq._redacted_detail('{"status": 422, "body": "kim", "sent": "kim", "rdq_busy": true, "rdq_cause": "bank", "suspect": "kim"}', 'FAILED'),
  '{"status": 422, "rdq_busy": true, "rdq_cause": "bank", "rdq_redacted": true}', 'a detail keeps only what rdq knows'
);
select is(rdq._redacted_detail('["kim"]', 'FAILED'), '{"rdq_redacted": true}', 'a detail that is no object');

select * from finish();
rollback;
