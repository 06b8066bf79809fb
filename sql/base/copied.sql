-- Copied: reads a text that somebody may have copied from one of rdq's chat messages.
--
-- So that nobody's text can mention or link anything, _quoted_for_chat() in engine/event.sql puts a zero-width space after an @, a
-- dot or a colon, and replaces <, > and & by similar characters. The result looks like the original, and is not equal to it.

-- Tells whether a text has a zero-width space where a chat message gets one. Unlike the similar characters, nobody types that.
create or replace function rdq._has_chat_space(typed text) returns boolean
language sql immutable parallel safe
return typed collate "C" ~ E'[@.:]\\u200b';

-- Undoes what _quoted_for_chat() did to a text. It cannot bring back the path of a URL, a backtick or white space.
create or replace function rdq._from_chat(typed text) returns text
language plpgsql immutable strict parallel safe
as $$
begin
  -- These are patterns, because a database that is not in UTF-8 would refuse the characters themselves.
  typed := regexp_replace(typed collate "C", E'([@.:])\\u200b', E'\\1', 'g');
  typed := regexp_replace(typed collate "C", E'\\u2039', '<', 'g');
  typed := regexp_replace(typed collate "C", E'\\u203a', '>', 'g');
  return regexp_replace(typed collate "C", E'\\uff06', '&', 'g');
end
$$;

-- Tells whether a text contains what a chat message has changed into the typed one.
create or replace function rdq._has_copied(content text, typed text) returns boolean
language sql immutable parallel safe
-- Inlined. For a text that is no copy, the planner finds that it is false, and no row is searched.
return rdq._from_chat(typed) <> typed collate "C" and strpos(content collate "C", rdq._from_chat(typed)) > 0;

-- Returns the original of a term that surely comes from a chat message, and any other unchanged.
create or replace function rdq._pasted_term(typed text) returns text
language sql immutable parallel safe
return case when rdq._has_chat_space(typed) then rdq._from_chat(typed) else typed end;

-- Raises a notice about an argument that may come from a chat message, but may as well be meant as it is. It does not repeat
-- the text.
create or replace function rdq._warn_if_copied(argument text, typed text) returns void
language plpgsql stable
as $$
begin
  if typed collate "C" <> rdq._from_chat(typed) then
    raise notice '% is taken as it is; if it was copied from a chat message, type it instead, '
      'because a message has invisible spaces, and other characters for <, > and &', argument using errcode = 'RD002';
  end if;
end
$$;
