begin;
\ir ../../helpers/common.psql

select rdq.create_queue('q');
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}') from generate_series(1, 9);
select rdq.submit('q', 'h', 'x');
create temporary table held as select * from pg_temp.claim_one('q');

-- In each call, % stands for one member of an object.
create temporary table wrong as
select c.call, w.key, w.value
from (
  values
    ($$ rdq.submit_many('q', '[{"handler": "h", "payload": "x"}, {"handler": "h", "payload": "y", %s}]'::jsonb) $$,
      '{"dedupe_key": [false, true, {}, [null], {"a": null}, [[]]], "lane": [false, [], {"a": 1}], "handler": [true], "handler_version": [false],
        "content_type": [[]], "max_attempts": ["many", true, 1.5], "task_id": [false, "7"]}'::jsonb),
    ($$ rdq.submit_many('q', '[{"handler": "h", %s}]') $$, '{"payload_base64": [true]}'),
    ($$ rdq.submit_many('q', '{h}', '{x}'::text[], options => array['{%s}'::jsonb]) $$, '{"dedupe_key": [false], "lane": [{}]}'),
    ($$ rdq.start_run('purge', '{"queue": "q", %s}') $$,
      '{"until": ["01/02/2027", "1.2.27", "Fri 01/02/2027", "270102", "2027-01-02 14:00 UTC+2", "2027-02-30", 30, true],
        "handler": [false], "message": [true], "redrive_id": [7], "task_ids": [["x"], {"a": 1}, true]}'),
    ($$ rdq.start_run('purge', '{"queue": "q"}', '{%s}') $$,
      '{"seen_at": ["01/02/2027"], "seen_count": [1.5], "reason": [{}]}'),
    ($$ rdq.start_run('redrive', '{"queue": "q"}', '{%s}') $$,
      '{"spread": ["1,5 hours", "6M", "1h30", true], "slow_start": ["perhaps", []], "per_second": ["1,5", 1e400, true],
        "out_of_order": [2], "to_handler": [false], "to_handler_version": [false],
        "request_id": [false, {}]}'),
    ($$ rdq.retry_list('{%s}') $$, '{"until": ["01/02/2027"]}'),
    ($$ rdq.set_lane('q', 'a', '{%s}') $$, '{"burst": [false], "lane_weight": ["x"], "lease": [5], "order": ["strict"]}')
) c (call, members)
cross join lateral (select m.key, jsonb_array_elements(m.value) from jsonb_each(c.members) m) w (key, value);

select plan(count(*)::integer + 10) from wrong;

select alike(concat_ws(' ', e.code, e.message), format('RD002 %%%s%%', w.key), format('%s: %s in%s', w.key, w.value, w.call))
from wrong w
cross join lateral pg_temp.error_of('select from ' || format(w.call, format('"%s": %s', w.key, w.value))) e;

select rdq.submit_many('q', '[
  {"handler": "k", "payload": "", "dedupe_key": 7, "lane": 7, "handler_version": 1.5, "max_attempts": "3"},
  {"handler": "k", "payload": "", "dedupe_key": "7"},
  {"handler": "k", "payload": false, "dedupe_key": ["order", 7], "lane": null}]');
select results_eq(
  $$ select concat_ws(' ', dedupe_key, lane, handler_version, max_attempts) collate "default" from rdq.task where handler = 'k' order by lane $$,
  array['7 7 1.5 3', '["order", 7]'], 'a number is a text, a text a number, and several values are one key');
select is(r.status, 'PENDING', 'a report keeps any message, and ignores what it does not know')
from held h, rdq.report(array[h.task_id], array[h.claim_token], array['{"type": 503, "message": {"a": 1}, "hold_lane": 0, "later": []}'::jsonb]) r;
select is((select a.message from held h join rdq.attempt a using (task_id)), '{"a": 1}', 'which is stored');

select is(
  array(
    select (select count(*) from rdq.dlq_list(jsonb_build_object('since', t)))
    from unnest(array['2020-01-31', '2020/01/31 9:00', '20200131', 'Fri, 31 Jan 2020 09:00:00 GMT', '-infinity', '2999-01-31T09:00Z']) t
  ),
  '{9,9,9,9,9,0}', 'a time that can only mean one thing is read');
select is(matched, 9::bigint, 'so is a boolean in quotes')
from rdq.preview_run('redrive', '{"queue": "q", "states": ["dead"]}', '{"slow_start": "true", "seen_count": "9"}');

set local datestyle = 'German';
select is(count(*), 9::bigint, 'so is a time as the session writes it')
from rdq.dlq_list(jsonb_build_object('until', (clock_timestamp() + '1 hour')::text));

savepoint letters;
select from rdq.start_run('redrive', '{"queue": "q"}', '{"spread": "1.5 hours"}');
select round(matched / per_second)::integer as in_words from rdq.run \gset
rollback to letters;
select from rdq.start_run('redrive', '{"queue": "q"}', '{"spread": 90, "slow_start": false}');
select round(matched / per_second)::integer as in_seconds from rdq.run \gset
rollback to letters;
set local intervalstyle = 'sql_standard';
select from rdq.start_run('redrive', '{"queue": "q"}', '{"spread": "1 month", "slow_start": false}');
select is(:in_words, 5400, 'a spread is a duration');
select is(:in_seconds, 90, 'or seconds');
select is(round(matched / per_second)::integer, 30 * 86400, 'or an interval, however the session writes it') from rdq.run;

-- PostgreSQL reads these two words by its own clock.
update rdq.dead set dead_at = 'today';
select is(count(*), 9::bigint, 'and a time in a word') from rdq.dlq_list('{"since": "yesterday"}');

select * from finish();
rollback;
