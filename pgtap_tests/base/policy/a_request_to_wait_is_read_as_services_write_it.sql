-- What an HTTP answer asks for: a table of values. The time is Friday, 6 November 2026, 08:49:37 UTC, or 1793954977.
begin;
select plan(54);

select is(extract(epoch from greatest(w.asked, w.inferred)), v.seconds, format('%s %s', v.status, v.headers))
from (values
  (503, '{"Retry-After": " 00120 "}', 120::numeric),
  (429, '{"retry-after": 120}', 120),
  (429, '{"retry-after": "0"}', 0),
  (429, '{"retry-after": "2.0"}', 2),  -- Shopify
  (429, '{"retry-after": "0.25"}', 0.25),
  (429, '{"retry-after": "120s"}', 120),
  (429, '{"retry-after": "30, 120.5,soon"}', 120.5),
  (429, '{"retry-after": "1793955097"}', 120),
  (429, '{"retry-after": "1000000000"}', 1e9),
  (429, '{"retry-after": "99999999999999999999"}', 1e9),
  (429, '{"retry-after": "Fri, 06 Nov 2026 08:51:37 GMT"}', 120),
  (429, '{"retry-after": "Friday, 06-Nov-26 08:51:37 GMT"}', 120),
  (429, '{"retry-after": "Fri Nov  6 08:51:37 2026"}', 120),
  (429, '{"retry-after": "Fri, 6 Nov 2026 09:51:37 +0100"}', 120),
  (429, '{"retry-after": "2026-11-06T08:51:37.5Z"}', 120.5),
  (429, '{"retry-after": "Fri, 06 Nov 2026 08:50:37 GMT, Fri, 06 Nov 2026 08:51:37 GMT, 7"}', 120),
  (429, '{"retry-after": "Sunday, 06-Nov-77 08:49:37 GMT"}', 0),
  (429, '{"retry-after": "Sunday, 06-Nov-76 08:49:37 GMT"}', 1e9),
  (429, '{"retry-after": "Fri, 06 Nov 2026 07:02:00 GMT", "date": "Fri, 06 Nov 2026 07:00:00 GMT"}', 120),
  (429, '{"retry-after": "Fri, 06 Nov 2026 08:51:37 GMT", "date": "yesterday"}', 120),
  (429, '{"retry-after-ms": "1500.5"}', 1.5005),
  (500, '{"x-ms-retry-after-ms": "120000", "retry-after": "7"}', 120),  -- Azure
  -- GitHub
  (403, '{"x-ratelimit-remaining": "0", "x-ratelimit-reset": "1793955097"}', 120),
  (403, '{"x-ratelimit-remaining": "0", "x-ratelimit-reset": "1470173023"}', 0),
  (403, '{"x-ratelimit-remaining": "0"}', 0),
  (403, '{"x-ratelimit-remaining": "4999", "x-ratelimit-reset": "1793955097"}', null),
  (403, '{"x-ratelimit-remaining": "4999", "x-ratelimit-reset": "1793955097", "retry-after": "60"}', 60),
  (403, '{"x-ratelimit-reset": "1793955097"}', null),
  (503, '{"x-ratelimit-remaining": "10", "x-ratelimit-reset": "120"}', null),
  (429, '{"x-ratelimit-remaining": "0", "x-ratelimit-reset": "120", "retry-after": "60"}', 60),
  (429, '{"x-ratelimit-remaining": "0", "x-ratelimit-reset": "120", "retry-after": "0"}', 120),
  (429, '{"x-ratelimit-remaining": "10", "x-ratelimit-reset": "120"}', 60),
  (429, '{"x-ratelimit-remaining": "10", "x-ratelimit-reset": "30"}', 30),
  (429, '{"x-ratelimit-remaining": "10", "x-ratelimit-reset": "120", "retry-after": "0"}', 0),
  (429, '{"retry-after": "1,2,3,4,5"}', 4),
  (429, '{"ratelimit": "a;r=1;t=1, b;r=1;t=2, c;r=1;t=3, d;r=1;t=4, e;r=0;t=5"}', 4),
  (429, '{"X-Rate-Limit-Reset": "1793955097000"}', 120),
  (429, '{"x-ratelimit-reset": "1793948520", "date": "Fri, 06 Nov 2026 07:00:00 GMT"}', 120),
  (429, '{"x-ratelimit-reset": "2026-11-06T08:52Z"}', 143),
  (403, '{"ratelimit-remaining": "0.0", "ratelimit-reset": "120"}', 120),
  (429, '{"x-ratelimit-reset": "1793955097.5", "x-ratelimit-reset-after": "64.57"}', 64.57),  -- Discord
  (429, '{"x-ratelimit-remaining": "0, 1000", "x-ratelimit-reset": "1, 1419704"}', 1),  -- Brave
  -- OpenAI
  (429, '{"x-ratelimit-reset-requests": "20ms", "x-ratelimit-reset-tokens": "6m0.5s"}', 360.5),
  (429, '{"x-ratelimit-remaining-requests": "0", "x-ratelimit-reset-requests": "1s",
    "x-ratelimit-remaining-tokens": "149984", "x-ratelimit-reset-tokens": "6m0s"}', 1),
  (403, '{"x-ratelimit-remaining-tokens": "-1", "x-ratelimit-reset-tokens": "0"}', null),
  -- The IETF's drafts
  (403, E'{"ratelimit": "\\"hour\\";r=0;t=120, \\"day\\";r=10;t=9000"}', 120),
  (403, E'{"ratelimit": "\\"a,b;r=0\\";r=5;t=120"}', null),
  (403, '{"ratelimit": "limit=100, remaining=0, reset=120"}', 120),
  (403, '{"ratelimit": "limit=100, remaining=50, reset=120"}', null),
  (429, '{"retry-after": "Fri, 31 Feb 2026 08:51:37 GMT, 2026-13-01T00:00Z, 2026-11-06T08:51+99, 06 Now 2026 08:51:37 GMT"}', null),
  (429, '{"retry-after": ",-5, 1e3, 0x10, 1.2.3, NaN, infinity, tomorrow, 5 apples, ١٢"}', null),
  (429, '{"retry-after": null, "ratelimit": {"r": 0}, "x-ratelimit-reset": []}', null),
  (429, '"retry-after"', null)
) v (status, headers, seconds)
cross join rdq._answer_waits(jsonb_build_object('status', v.status, 'headers', v.headers::jsonb), '2026-11-06 08:49:37Z') w;

select is((select count(*) from jsonb_object_keys(k.kept)) || ' ' || (k.kept ->> 'retry-after'), '12 1', 'of many headers twelve are read')
from rdq._answer_headers(jsonb_build_object('headers', '{"retry-after": "1"}'::jsonb || (
  select jsonb_object_agg(a || b || c, '1')
  from unnest('{ratelimit-,x-ratelimit-,rate-limit-}'::text[]) a, unnest('{remaining,reset}'::text[]) b, unnest('{"",-after,-tokens}'::text[]) c
))) k (kept);

select * from finish();
rollback;
