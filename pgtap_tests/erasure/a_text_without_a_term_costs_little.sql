begin;
set local standard_conforming_strings = on;
set local client_encoding = 'UTF8';
select plan(6);

select is_empty(
  $$
    select t.term, e.extent
    from unnest('{kim@shop.example, 4711, Анна Иванова, 王小伟, j.doe, +49 30 4711}'::text[]) t (term)
    cross join unnest('{part, word, whole, value}'::text[]) e (extent)
    where rdq._term_regex(array[t.term], e.extent) collate "C" ~ '^(\(\?:)*\(\?[=!<]'
  $$,
  'no expression begins with a constraint, which PostgreSQL would test at each character'
);

-- An empty expression matches all, so only the sieves decide.
select ok(
  not rdq._has('{"to": "Jörg", "id": "320-220-d0-90-0410"}'::text, rdq._term_sieves('{Анна, 王小伟, tÄ1ß7}', true), ''),
  'the sieves of terms with little ASCII keep other texts from the expression'
);

select is_empty(
  $$
    select s.content
    from unnest(array[
      'Яна', 'яНА', '\u042fна', '\\u044F\\u043D\\u0430', '%D0%AF\u043dа', '%d1%8fна', 'Ð¯на', '\320\257на', '\\320\\257на'
    ]) s (content)
    where not rdq._has(s.content, rdq._term_sieves('{Яна}', true), rdq._term_regex('{Яна}', 'word'))
  $$,
  'but they pass the term in each case, and in any mix of spellings'
);

select is(
  rdq._masked('Users\\\u00d6berg x\u00d6berg'::text, rdq._term_regex('{Öberg}', 'whole')),
  'Users[erased] x\u00d6berg', 'a backslash before an escaped first letter is an edge'
);

select is(
  rdq._masked('9&#59;;'::text, rdq._term_regex('{9;;}', 'whole')), '[erased]',
  'the end of an escape is not taken for the start of the term'
);

select is_empty(
  $$
    select c.content, levels
    from (
      values (E'x\\u00d6berg', false), (E'\\u00e9\\u00d6berg', false), (E'Ek-\\u00d6berg', false),
        (E'x\\"\\u00d6berg', true), (E'x\\n\\u00d6berg', true), (E'Users\\\\\\u00d6berg', true)
    ) c (content, is_whole)
    cross join generate_series(0, 3) levels
    where c.is_whole <> (
      replace(c.content, E'\\', repeat(E'\\', 1 << levels)) collate "C" ~ (select rdq._term_regex('{Öberg}', 'whole'))
    )
  $$,
  'an escaped first letter has the same edge in JSON inside of JSON'
);

select * from finish();
rollback;
