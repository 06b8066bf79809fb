begin;
select plan(5);

-- A tilde stands for a backslash, and <...> for what is masked.
create temp table shape as
select translate(regexp_replace(v.marked, '<([^>]*)>', E'\\1', 'g'), '~', E'\\') as given,
  translate(regexp_replace(v.marked, '<[^>]*>', '***', 'g'), '~', E'\\') as kept
from unnest(array[
  '503 Server Error: Service Unavailable for url: https://maps.example/geocode?q=<Berlin>&api_key=<k3y>',
  'Max retries exceeded with url: /geocode?api_key=<k3y> (Caused by ReadTimeoutError())',
  E'Client error ''401 Unauthorized'' for url ''https://a.example/x?key=<k3y>''\nFor more information check',
  '503, message=''Service Unavailable'', url=URL(''https://a.example/x?name=<O''Brien>&key=<k3y>'')',
  'URL can''t contain control characters. ''/geocode?q=<New> York&key=<k3y>'' (found at least '' '')',
  'Invalid URL ''a.example?q=<1>&key=<k3y>'': No scheme supplied',
  'Get "https://a.example/x?flag&empty=&ids[]=<1>&key=<k3y==>": dial tcp: i/o timeout',
  '[404] during [GET] to [https://a.example/x?key=<k3y>] [Shop#order()]',
  'failed: https://a.example/x?latlng=<40.7>,<-73.9>&fields=<id>,name&key=<k3y>',
  '{"url":"https:~/~/kim:<pa55>@a.example~/x?a=<b~/c>~u0026key=<k3y>","code":400}',
  '{"url":"https://a.example/x?a~u003d<1>~u0026key~u003d<k3y>"}',
  'moved to https://a.example/x?a=<1>&amp;key=<k3y>',
  'redirected to /done#access_token=<k3y>&token_type=<bearer>',
  'redirected to login?token=<k3y>',
  'no connection to postgresql://shop:<p@ss:w0rd>@db.example:5432/shop?sslpassword=<pa55>',
  'invalid port in amqp://shop:<ab/cd+9>@mq.example/',
  'redis://:<pa55>@cache.example/0 and smtp://<kim>@shop.example:<pa55>@mail.example',
  'cannot clone https://<t0ken>@git.example/shop.git or https://<k3y:>@pay.example',
  'Get "https://<sk_test_0123456789abcdef:***>@pay.example/": EOF',
  'No suitable driver found for jdbc:sqlserver://db.example;user=<sa>;password=<pa55>',
  'No suitable driver found for jdbc:oracle:thin:scott/<tiger>@db.example:1521',
  'failed: https://a.example/x?&key=<k3y>',
  'failed: https://a.example/x*?[a]=<1>&key=<k3y>',
  -- These have nothing to mask.
  'Is the server running? Set retries=3&wait=1 if so. Why?',
  'bad SQL: select * from a/b where x=? and y=?;z=1 values (?,?)',
  'no match for ^colou?r=(red|blue)$ or /(?i)a=b/ or /search~?q=.*?x=1',
  'see https://a.example:8080/@kim, https://a.example/x#part and http://[::1]:80/a@b',
  'write to kim@shop.example about https://a.example, type text/html;charset=utf-8'
]) v (marked);

select is_empty(
  'select rdq._kept_message(given) from shape where rdq._kept_message(given) <> kept',
  'a message loses passwords and the values of queries, and nothing else'
);
select is_empty(
  $$ select given from shape
     where rdq._kept_detail(jsonb_build_object(given, jsonb_build_array(jsonb_build_object('a', given), 1.0)))::text
       <> jsonb_build_object(kept, jsonb_build_array(jsonb_build_object('a', kept), 1.0))::text $$,
  'and so do the keys and nested values of a detail'
);
select is_empty(
  'select rdq._gist(given), rdq._gist(kept) from shape where rdq._gist(given) <> rdq._gist(kept)',
  'its gist stays'
);

select is_empty(
  $$ select n, shown
     from generate_series(4050, 4080) n, unnest('{amqp://kim:%s@mq/,amqp://%s@mq/,/x?a=1&b=%s}'::text[]) url,
       concat(repeat('.', n), ' ', format(url, 'ZZZZZZZZ'), repeat(' .', 99)) long,
       unnest(array[rdq._kept_message(long), rdq._kept_detail(to_jsonb(rdq._clip_message(long))) #>> '{}']) shown
     where shown like '%Z%' or shown not like E'%\n[cut by rdq]' or octet_length(rdq._kept_message(long)) > 4096 $$,
  'a cut leaves no half of a secret'
);

select is(
  rdq._kept_stack(frames || E'\n  File "<string>", line 1\nError: /x?key=k3y\n  input: ''/x?key=k3y'''),
  frames || E'\n  File "<string>", line 1\nError: /x?key=***\n  input: ''/x?key=***''',
  'a stack keeps the frames that a fingerprint reads'
)
from concat_ws(E'\n',
  '  File "shop.py", line 3, in ship', '    get(f"https://a.example/x?key={key}")',
  '    |   File "shop.py", line 9, in pack', '    |     get("https://a.example/x?format=json")',
  '    at ship (file:///shop/ship.js?v=new:3:9)'
) frames;

select * from finish();
rollback;
