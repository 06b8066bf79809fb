-- URLs: what is kept and shown of a URL, which may hold a secret.

-- Shortens each URL in a text to its scheme and host. The rest may be a secret, as in the URL of a chat's webhook.
create or replace function rdq._without_paths(content text) returns text
language sql immutable strict
return regexp_replace(
  regexp_replace(content collate "C", E'(://)(?:[^/?#\\s]*@)?([^/?#\\s''"]*)(?:([/?#])[^\\s''"]*)?', E'\\1\\2\\3', 'g'),
  -- As urllib3 names it.
  E'(url: /)\\S+', E'\\1', 'g'
);
