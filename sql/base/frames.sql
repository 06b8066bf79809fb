-- Frames: the places in the application that a stack names, which are part of a fingerprint.
--
-- To read them takes longer than all else in a death. So a batch reads them once for each template (see stack.sql). That is
-- only right where the message cannot change them, so what _frames() looks for must be known to the two functions after it.

-- Returns the frames of the application in a stack, each once, and without what a deploy changes: folders and line
-- numbers. Returns null if there are none.
create or replace function rdq._frames(stack text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  whole constant text collate "C" := stack;
  frames text[] collate "C";
  frame text collate "C";
  own text[] collate "C" := '{}';
begin
  if strpos(whole, '  File "') > 0 then
    frames := (string_to_array(whole, '  File "'))[2:501];
    -- An application that is installed as a package looks like a library. If there are only such frames, they all count.
    for pass in 1 .. 2 loop
      foreach frame in array frames loop
        continue when split_part(frame, '"', 1) like any (case pass
          when 1 then '{%-packages_%,%/lib/python%,%/lib64/python%,%Python%Lib%,<%,%rdq_runner%}'::text[]
          else '{%rdq_runner%}'
        end);
        frame := concat_ws(' ',
          split_part(replace(split_part(frame, '"', 1), E'\\', '/'), '/', -1),
          split_part(split_part(frame, E'\n', 1), ' ', -1),
          case when ltrim(split_part(frame, E'\n', 2), '|') like '  %' then ltrim(split_part(frame, E'\n', 2), ' |') end
        );
        own := case when frame = any (own) then own else own || frame end;
      end loop;
      exit when own <> '{}';
    end loop;
  else
    -- Java, Node.js and Go, which has a frame on two lines.
    frames := (string_to_array(replace(whole, E'\n\t/', ' go /'), E'\n'))[:500];
    foreach frame in array frames loop
      if frame like E'\tat %' then
        frame := split_part(split_part(split_part(substr(frame, 5), '(', 1), '/0x', 1), '/', -1);
        continue when split_part(frame, '.', 1) = any (
          '{java,javax,jakarta,jdk,sun,kotlin,kotlinx,scala,okhttp3,okio,retrofit2,feign,reactor,redis,software,oracle}'
        ) or split_part(frame, '.', 1) in ('com', 'org', 'io') and split_part(frame, '.', 2) = any (
          '{sun,google,fasterxml,zaxxer,mysql,mongodb,amazonaws,apache,springframework,hibernate,postgresql,eclipse,h2,netty,grpc}'
        ) or strpos(frame, '$' || '$') > 0 or strpos(frame, '$Proxy') > 0;
      elsif frame like '  %at %' and ltrim(frame) like 'at %' or strpos(frame, ' go /') > 0 then
        continue when frame like any (
          '{%node_modules%,%node:%,%<anonymous>)%,"%(index %","%Object.<anonymous>%",%/pkg/mod/%,%/go/src/runtime/%,"created by %"}'
        );
        frame := regexp_replace(frame, E'^ *at (?:async )?|\\([^()]*\\) go|[^ ]*[/\\\\]|:[0-9].*|:line .*', '', 'g');
      else
        continue;
      end if;
      frame := translate(frame, '0123456789', '');
      own := case when frame = any (own) then own else own || frame end;
    end loop;
  end if;
  return nullif(array_to_string(own, E'\n'), '');
end
$$;

-- Returns the frames of all stacks of a template whose message _adds_no_frame(): empty if they have none, and null if they may
-- differ.
create or replace function rdq._shared_frames(template text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  whole constant text collate "C" := template;
  mark constant text := rdq._message_mark();
begin
  -- Each message must end a line that is not indented, and is neither inside the name of a file nor before one of Go's.
  if strpos(regexp_replace(whole, E'^(?:[A-Za-z][^"/' || mark || E']*: )?' || mark || E'\r?$(?!\n\t/)', '', 'gn'), mark) > 0
    or whole ~ ('  File "[^"]*' || mark)
  then
    return null;
  end if;
  return coalesce(rdq._frames(whole), '');
end
$$;

-- Tells whether nothing in a message can be taken for a frame of its stack, or hide one.
create or replace function rdq._adds_no_frame(message text, stack text) returns boolean
language sql immutable parallel safe
-- The lines of a message could also push frames beyond the 500 lines that are read.
return E'\n ' || message collate "C" not like all (array[E'\n  %', E'\n \t%', E'\n |%', '%  File "%', '% go /%'])
  and (strpos(message collate "C", E'\n') = 0 or message collate "C" !~ E'\n[ \t|]' and cardinality(string_to_array(stack collate "C", E'\n')) <= 500);

-- Takes the columns queue and stack of attempts, and returns the _shared_frames() of each template that several of them have.
create or replace function rdq._frames_by_key(queues text[], stacks text[]) returns jsonb
language plpgsql stable parallel safe
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (
    select jsonb_object_agg(k.key, rdq._shared_frames(s.template))
    from (
      select k.queue collate "C", k.key collate "C" from unnest(queues, stacks) k (queue, key) where rdq._is_template_key(k.key) group by 1, 2 having count(*) > 1
    ) k
    cross join lateral rdq._shared_stack(k.queue, k.key) s (template)
  );
end
$$;
