-- Templates: a stack with a mark where the message of its failure stood. Stacks that differ only in their messages have the same one.

-- Returns the character that stands for the message in a template.
create or replace function rdq._message_mark() returns text
language sql immutable parallel safe
-- A dump has it as it is, so it must not be Ctrl-Z, which ends a file on Windows.
return E'\x10';

-- Returns the _template() between a space and a line break. That is enough to compare templates, and counts no characters,
-- which is slow.
create or replace function rdq._padded_template(stack text, message text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  mark constant text := rdq._message_mark();
  padded constant text collate "C" := ' ' || stack || E'\n';
  marked text collate "C";
begin
  if octet_length(stack) <= 100 or message = '' or strpos(padded, mark) > 0 then
    return null;
  end if;
  -- Only a message between white space is taken out. So no word is cut in two, which an erasure could take for a term.
  marked := replace(padded, ' ' || message || E'\n', ' ' || mark || E'\n');
  marked := replace(replace(marked, ' ' || message || E'\r', ' ' || mark || E'\r'), ' ' || message || ' ', ' ' || mark || ' ');
  return nullif(marked, padded);
end
$$;

-- Returns a long stack with a mark in place of its message, or null if it is to be stored whole.
create or replace function rdq._template(stack text, message text) returns text
language sql immutable parallel safe
return left(substr(rdq._padded_template(stack, message), 2), -1);

-- Returns the stack that _template() was given.
create or replace function rdq._filled(template text, message text) returns text
language sql immutable parallel safe
return replace(template collate "C", rdq._message_mark(), message);
