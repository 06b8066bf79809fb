begin;
\ir ../../helpers/events.psql
select plan(12);

-- A bar stands for a zero-width space.
select is(translate(rdq._quoted_for_chat(v.given), E'\u200b\u2039\u203a\uff06', '|()+'), '`' || v.shown || '`', v.what)
from (
  values
    ('<!channel> <@U1> &lt;', '(!channel) (@|U1) +lt;', 'no mention of Slack'),
    ('@all', '@|all', 'no mention of Mattermost'),
    ('` *bold* ```', ''' *bold* ''''''', 'no way out of the backticks'),
    (E'a\r\n\n# b\u2028c\u202ed', 'a # b c d', 'one line, from left to right'),
    ('see Shop.Example or http://a.example', 'see Shop.|Example or http:|//a.|example', 'no link'),
    ('httpx.HTTPStatusError: http.410 in 1.5 s.', 'httpx.HTTPStatusError: http.410 in 1.5 s.', 'names of errors can be copied')
) v (given, shown, what);

select is(rdq._without_paths(v.given), v.shown, v.what)
from (
  values
    ('for url ''https://chat.example/hooks/secret''.', 'for url ''https://chat.example/''.', 'no path'),
    ('http://a:8?key=secret and postgres://me:secret@db', 'http://a:8? and postgres://db', 'no query, no password'),
    ('exceeded with url: /hooks/secret (Caused by', 'exceeded with url: / (Caused by', 'no path without its host')
) v (given, shown, what);

select pg_temp.die(error_type => '<!here>', message => '`<!here>` https://chat.example/hooks/secret', lane => E'`\n<!here>');
select rdq.tick();
select is(count(*), 2::bigint, 'both events are made') from event;
select is_empty($$ select from event where body ->> 'text' ~ '<' or body::text ~ 'secret' $$, 'with type, message and lane quoted');
select is_empty(
  $$ select from event where body ?| '{type,channel,username,priority,props,attachments,blocks}' $$,
  'and without a key that a chat would obey');

select * from finish();
rollback;
