-- Frames: a record of a schema registry begins with a zero byte and the id of its schema, in four more.
--
-- If JSON follows, whatever reads JSON looks past the five bytes, and an edit keeps them. Only an intake can read what else may follow,
-- so it stores that as JSON if its source has a registry. A record that it has stored raw takes no edit that its consumer could not read.

-- Tells whether a payload has the five bytes of a schema registry, and then begins like JSON.
create or replace function rdq._is_framed(payload bytea) returns boolean
language sql immutable
-- No white space may come before the bracket: in Avro, that is the length of a string.
return substr(payload, 1, 1) = decode('00', 'hex') and substr(payload, 6, 1) in ('{', '[');

-- Returns framed JSON without its five bytes, and any other payload as it is.
create or replace function rdq._unframed(payload bytea) returns bytea
language sql immutable
return case when rdq._is_framed(payload) then substr(payload, 6) else payload end;

-- Returns JSON behind the five bytes of the original, if that is framed JSON.
create or replace function rdq._framed_like(original bytea, payload bytea) returns bytea
language plpgsql immutable strict
as $$
declare
  framed bytea;
begin
  if rdq._is_framed(original) and rdq._readable_jsonb(original) is not null then
    framed := substr(original, 1, 5) || btrim(payload, decode('20090a0d', 'hex'));
  end if;
  return case when rdq._is_framed(framed) then framed else payload end;
end
$$;

-- Tells whether a new payload would go back to a broker without the encoding of its record.
create or replace function rdq._loses_schema(task rdq.task, payload bytea) returns boolean
language plpgsql stable
as $$
declare
  zero constant bytea := decode('00', 'hex');
begin
  return (rdq._returns(task.queue) and case
    when task.headers ? 'schema_id' then substr(rdq._framed_like(task.payload, payload), 1, 1) <> zero
      -- Without the zero byte, the id is in a header of the record.
      and (substr(task.payload, 1, 1) = zero or rdq._readable_jsonb(task.payload) is null and rdq._readable_jsonb(payload) is not null)
    -- Any other binary value, such as one of AWS Glue. What begins like JSON is only damaged.
    else task.content_type = 'application/octet-stream' and substr(rdq._unframed(task.payload), 1, 1) not in ('{', '[')
      and rdq._as_text(task.payload) collate "C" ~ E'[\x01-\x08\x0e-\x1a]' is not false and rdq._readable_jsonb(payload) is not null
  end) is true;
end
$$;
