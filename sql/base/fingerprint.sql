-- Fingerprint: which failures have the same cause. docs/reference/causes.md explains the rule with examples.
--
-- A fingerprint is a hash of the handler, the error type, and either the name that the failure gives to its cause, or:
--
--   the message, with its data (ids, numbers, values) masked    _gist
--   the root cause of a chain of errors, masked likewise        _root_cause
--   the application's stack frames                              _frames, in frames.sql
--
-- To mix two causes is worse than to split one: a purge or redrive of one would take the other along. So a word counts
-- as data only if its shape or its position says so. A person's name looks like any other word, and is not masked;
-- causes/fold.sql later joins causes that differ only in such words.
--
-- The cost is bounded: 1,000 characters of each message are read, and 500 frames. A pattern takes several microseconds
-- even if it finds nothing, so most are guarded by a cheaper test. Texts are compared as "C", and letters are named by
-- their code points, so that no locale changes a fingerprint.

create or replace function rdq.fingerprint(handler text, error_type text, message text) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  return rdq._single_fingerprint(handler, error_type, message, null, null);
end
$$;

comment on function rdq.fingerprint(text, text, text) is
'Returns the fingerprint of a failure that has no stack and names no cause. Its 16 hexadecimal digits are computed from
the handler, the error type, and the message, in which data is masked and codes are kept.';

-- Returns the fingerprint of a failure. cause is the name that the failure gave to its cause, if any. shared_frames is
-- null, or the frames that a batch has already read from this stack's template (frames.sql). It only saves time.
create or replace function rdq._fingerprint(handler text, error_type text, message text, stack text, cause text, shared_frames text)
returns text
language plpgsql stable parallel safe
as $$
begin
  if cause is not null then
    return rdq._fingerprint_hash(handler, error_type, E'\n\n' || cause, null);
  end if;
  return rdq._fingerprint_hash(handler, error_type, rdq._wording(message, stack), case
    when shared_frames is not null and rdq._adds_no_frame(message, stack) then nullif(shared_frames, '')
    else rdq._frames(stack)
  end);
end
$$;

-- Returns the fingerprint of a failure that is not part of a batch, and so has no shared frames.
create or replace function rdq._single_fingerprint(handler text, error_type text, message text, stack text, cause text) returns text
language sql stable parallel safe
return rdq._fingerprint(handler, error_type, message, stack, cause, null);

-- Returns the hash of the parts of a fingerprint.
create or replace function rdq._fingerprint_hash(handler text, error_type text, wording text, frames text) returns text
language sql stable parallel safe
return left(encode(sha256(convert_to(concat(handler, E'\n', error_type, E'\n', wording, E'\n' || frames), 'UTF8')), 'hex'), 16);

-- Returns the masked text that goes into a fingerprint: the failure's message, and the root cause that its stack shows.
create or replace function rdq._wording(message text, stack text) returns text
language plpgsql stable parallel safe
as $$
declare
  root text := rdq._root_cause(stack);
begin
  -- Many wrappers repeat the message of their cause. Then only the root cause's type is added.
  if strpos(message collate "C", substr(root, strpos(root, ': ') + 2)) > 0 then
    root := split_part(root, ': ', 1);
  else
    root := rdq._gist(root);
  end if;
  return concat(rdq._gist(message), E'\n' || root);
end
$$;

-- Returns the fingerprint that a task gets if it dies of this attempt. Without an error type, the attempt's outcome is
-- used, such as LEASE_EXPIRED, or else the dead reason. The attempt is null if the task never ran.
create or replace function rdq._cause_of(handler text, attempt rdq.attempt, reason text, shared_frames text) returns text
language sql stable parallel safe
return rdq._fingerprint(
  handler, coalesce(attempt.error_type, nullif(attempt.outcome, 'FAILED'), reason), attempt.message, rdq._stack(attempt),
  nullif(attempt.detail ->> 'rdq_cause', ''), shared_frames
);

-- Returns the fingerprint of an attempt that is not part of a batch, and so has no shared frames.
create or replace function rdq._cause_of(handler text, attempt rdq.attempt, reason text) returns text
language sql stable parallel safe
return rdq._cause_of(handler, attempt, reason, null);

-- Returns the ranges of all letters and digits, for use between [ and ] in a regular expression.
create or replace function rdq._word_characters() returns text
language sql immutable parallel safe
-- Beyond ASCII, everything but the Unicode blocks of punctuation and symbols.
return E'0-9A-Za-z\\u00c0-\\u1fff\\u2c00-\\u2dff\\u3040-\\U0010ffff';

-- Returns a message with its data masked, and then, on a new line, the error codes in it. For example, "order 1234
-- failed with status 503" becomes "order <id> failed with status <id>" and "503".
create or replace function rdq._gist(message text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  gist text collate "C" := left(message, 1000);
  parts text[] collate "C";
  codes text;
begin
  -- Drop what follows the message proper. Databases append rows, statements and parameters, and parsers append their
  -- input with a ^ below it.
  if strpos(gist, E'\n') > 0 then
    gist := regexp_replace(gist, E'\n(?: *(?:DETAIL|Detail|CONTEXT|Where|\\[SQL):|[^\n]*\n[ -]*\\^).*', '');
  end if;
  codes := rdq._codes(gist);
  -- The next steps replace data by 0. A later one turns every word with a digit into <id>.
  -- Mask the value in name={a whole object}, and in name=value unless the name is one like code, type or status.
  if strpos(gist, '=') > 0 then
    gist := regexp_replace(
      gist, E'=(?:\\{[^\n]*\\}|(?<!(?:[Cc]ode|[Tt]ype|[Ss]tatus|reason|err|error|msg|message|field)=)[^]\\s"''`,;(){}[]+)',
      '=0', 'g'
    );
    -- The rest of a list in a URL's query, as url.sql has left it.
    gist := replace(gist, '=0,***', '=0,0');
  end if;
  if gist like any (array['%''%', '%"%', '%`%']) then
    gist := rdq._unquoted(case when strpos(gist, E'\\u') > 0 then regexp_replace(gist, E'\\\\u[0-9a-f]{4}', 'e', 'g') else gist end);
  end if;
  -- Mask URLs, paths and e-mail addresses.
  if gist like any (array['%/%/%', '%@%', E'%\\\\%\\\\%']) then
    gist := regexp_replace(gist, E'[^]\\s"<>(){},[]*(?:[/\\\\][^\\s/\\\\<>]*[/\\\\]|@)[^]\\s"<>(){},[]*', '0', 'g');
  end if;
  -- Mask the names of hosts and files, known by their endings. Other names with a dot are columns, fields or classes.
  if strpos(gist, '.') > 0 and gist ~ '[.][a-z]{2}' then
    parts := rdq._split_around(gist, '[' || rdq._word_characters() || E'_./-]+[.]\\w+\\(?');
    for i in 2 .. cardinality(parts) by 2 loop
      if split_part(parts[i], '.', -1) = any ('{com,org,net,edu,gov,biz,dev,app,info,shop,cloud,local,internal,test,example,'
          'csv,json,jsonl,xml,yml,yaml,html,txt,pdf,png,jpg,jpeg,gif,svg,xlsx,docx,log,tmp,parquet}')
        or right(parts[i], 3) like '.%' and right(parts[i], 2) ~ '[a-hj-z][a-z]|i[e-t]'
      then
        parts[i] := '0';
      end if;
    end loop;
    gist := array_to_string(parts, '');
  end if;
  -- Mask words with a digit, keys such as cart:anna, and random tokens, known by their mix of upper and lower case.
  gist := regexp_replace(
    gist,
    '[' || rdq._word_characters() || '_.:/+-]*(?:[0-9]|[a-z]:[a-z]|[a-z_][A-Z]+[a-z][A-Z])[' || rdq._word_characters() || '_.:/+-]*',
    '<id>', 'g'
  );
  -- Mask a list at the end, as in "unknown users: ann, bob", whatever its length. Keep it if it may name fields.
  if gist like any ('{"%: %, %","<id> %s %: %"}') and lower(gist) not like all ('{%missing%,%required%,%field%,%column%}') then
    -- After a count, as in "1 items failed: ann", even a single word is a list.
    gist := regexp_replace(
      gist, E': \\[?[\\w<>-]+(?:, [\\w<>-]+)' || case when gist ~ '^<id> [a-z]+s ' then '*' else '+' end || E'\\]?[.]?$', ': <id>'
    );
  end if;
  gist := replace(replace(gist, '(<id>)', '<value>'), 'sub-exceptions)', 'sub-exception)');
  if gist like any ('{"%> <%","%>, <%","%>,<%"}') then
    gist := regexp_replace(gist, '<id>(?:[, ]+<id>)+', '<id>', 'g');
    gist := regexp_replace(gist, '<value>(?:[, ]+<value>)+', '<value>', 'g');
  end if;
  -- Keep only 400 characters. Only the first 1,000 were read, and where that cut falls depends on the length of the
  -- data.
  return concat(left(gist, 400), E'\n' || codes);
end
$$;

-- Returns the numbers in a message that are error codes or statuses, such as 503 or the 00942 of ORA-00942, separated
-- by spaces. The text before a number, its label, mostly decides. "continue" below means that the number is data.
create or replace function rdq._codes(message text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  parts constant text[] collate "C" := rdq._split_around(message, E'\\m[A-Z]{0,2}[0-9]+(?:[-.,:/][0-9]+)*\\M');
  label text collate "C";
  codes text;
begin
  for i in 2 .. cardinality(parts) by 2 loop
    continue when octet_length(parts[i]) > 6;
    label := lower(rtrim(right(parts[i - 1], 24), E' :=(["''\\-'));
    if label like any ('{%code,%status,%errno,%signal,%sqlstate}') then
      -- "zip code 10115" is data. So is a code of two letters and many digits, which is likelier a voucher or an
      -- article.
      continue when label like any ('{%barcode,%zip%,%post%code}') or substr(parts[i], 2) >= 'A' and length(parts[i]) > 4;
    elsif right(parts[i - 1], 4) in ('ORA-', 'PLS-', 'TNS-', 'ERR-') then
      -- These prefixes mark error codes. Any other, as in INV-1042, is taken for that of an order or an article.
      null;
    elsif parts[i] >= 'A' then
      -- Codes such as R01, AC04 and E1042 look like seat or shelf numbers. So one counts only after a word such as
      -- "error", or if it has two digits and begins the message or a clause.
      continue when not case
        when parts[i - 1] = '' or right(parts[i - 1], 1) in ('(', '[') or right(parts[i - 1], 2) = ': '
        then length(ltrim(parts[i], 'ABCDEFGHIJKLMNOPQRSTUVWXYZ')) = 2
        else label like any ('{%return,%reason,%error,%returned,%answered,%responded,%replied,%rejected,%declined,%refused,%with}')
      end;
    else
      -- A status of HTTP or SMTP stands before its phrase ("404 Not Found"), or after a word or bracket that announces
      -- it. A number before a plural, as in "500 rows", is a count.
      continue when length(parts[i]) <> 3 or parts[i] !~ '30[1278]|4[0-2][0-9]|4[35]1|5[0-5][0-9]'
        or right(parts[i - 1], 1) in ('-', '/', '#', '$') or parts[i + 1] ~ E'^ [a-z]+s\\M';
      continue when (
        parts[i - 1] = '' or right(parts[i - 1], 1) in ('(', '[') or parts[i + 1] ~ E'^ \\(?[A-Z][a-z]'
        or parts[i + 1] in (' ', '-') and parts[i + 2] like '_._._%'
        or label like any ('{%->,%http,%error,%response,%returned,%answered,%responded,%replied,%failed,%received,%got,%with}')
        or label = '' and parts[i - 2] in ('1.0', '1.1', '2')
      ) is not true;
    end if;
    codes := concat_ws(' ', codes, parts[i]);
  end loop;
  return codes;
end
$$;

-- Splits a text so that the matches of a pattern are the even elements: 'a1b' and '[0-9]' give {a,1,b}. Judging the
-- matches of a small pattern one by one takes a fifth of the time of one big pattern with word lists and lookarounds.
create or replace function rdq._split_around(message text, pattern text) returns text[]
language sql immutable parallel safe
return string_to_array(regexp_replace(message collate "C", pattern, E'\x1f\\&\x1f', 'g'), E'\x1f');

-- Replaces each quoted text in a message by <value>, unless it is a name from the program, such as a column's, or a
-- nested error message. The text after the fortieth quotation is dropped.
create or replace function rdq._unquoted(message text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  -- Text and quotations alternate. JSON that is quoted as a whole is read like any other.
  parts constant text[] collate "C" := rdq._split_around(
    replace(case when strpos(message, E'{\\"') > 0 then replace(message, E'\\"', '"') else message end, '"{"', '{"'),
    '(?<![' || rdq._word_characters() || E'])(?:b?''(?:[^''\\\\]|\\\\.|''[A-Za-z])*''|"(?:[^"\\\\]|\\\\.)*"|`[^`]*`)'
  );
  result text := parts[1];
  before text collate "C";
  quoted text collate "C";
  label text collate "C";
  is_kept boolean;
begin
  for i in 2 .. least(cardinality(parts), 80) by 2 loop
    before := rtrim(parts[i - 1], E' \n');
    -- The label is the word before the quotation. In JSON, it is the quoted key.
    label := lower(case
      when ltrim(before, E':[ \n') = '' then quoted
      else split_part(translate(rtrim(before, ':= '), E'\n({[,', '     '), ' ', -1)
    end);
    quoted := left(substr(ltrim(parts[i], 'b'), 2), -1);
    if strpos(quoted, ' ') > 0 then
      -- A quotation with spaces is kept if it seems to be a nested error message.
      is_kept := label = any ('{message,msg,error,errors,err,detail,details,reason,title,description,error_description,'
          'error_message,errormessage,desc,status,invoke,because}')
        or quoted like '% % %' and (right(before, 1) = '(' or before like '%,' and quoted ~ ' [a-z]+ [a-z]')
        or before like ':%[';
    else
      -- A single word is kept if it seems to be a name from the program or its schema: by its label, by the words after
      -- it, or because it has dots.
      is_kept := label = any ('{code,error,error_code,errorcode,type,status,reason,kind,path,loc,param,parameter,argument,'
          'constraint,column,relation,table,index,attribute,property,field,member,method,function,class,module,named,variable,'
          'header,claim,scope,permission,reading,setting,invoke,because}')
        or right(before, 1) in ('{', ',') and parts[i + 1] like ':%'
        or right(before, 1) = '[' and before not like all ('{[,"% [","%:[","%=[","%(["}')
        or parts[i + 1] like any ('{" is required%"," is a required%"," is missing%"," is undefined%"," is not defined%",'
          '" is not allowed%"," must %"," object%"," field%"," claim%"," header%"," tag%"}')
        or quoted like '%.%' and quoted ~ E'^[A-Za-z_]\\w*(?:[.$][A-Za-z_]\\w*)+(?:\\(.*\\))?$';
    end if;
    result := concat(result, case
      when is_kept is not true then '<value>'
      when quoted like any (array['%''%', '%"%', '%`%']) then '(' || rdq._unquoted(replace(quoted, E'\\', '')) || ')'
      else '(' || quoted || ')'
    end, parts[i + 1]);
  end loop;
  return result;
end
$$;

-- Returns the type and message of the error with which a chain of errors began; null if the stack shows no chain.
create or replace function rdq._root_cause(stack text) returns text
language plpgsql immutable strict parallel safe
as $$
declare
  chain text collate "C" := stack;
begin
  -- Python. Of a group, the first member counts. The root comes first, after its indented frames.
  if strpos(chain, '+---------------- 1 ----------------') > 0 then
    chain := split_part(split_part(chain, E'+---------------- 1 ----------------\n', -1), '+------', 1);
    chain := regexp_replace(rtrim(chain), '^ *[|] ?', '', 'gn');
  elsif strpos(chain, E' the above exception') = 0 and strpos(chain, E'\nThe above exception') = 0 then
    -- Java and Node.js. The root comes last.
    chain := replace(chain, '  [cause]: ', 'Caused by: ');
    return case when strpos(chain, E'\nCaused by: ') > 0 then
      regexp_replace(left(split_part(chain, E'\nCaused by: ', -1), 1000), E'\n\\s+(?:at |[.]{3} ).*|\n$', '')
    end;
  end if;
  chain := split_part(split_part(chain, E'\n\nThe above exception', 1), E'\n\nDuring handling of the above exception', 1);
  if strpos(chain, E'\n  File "') > 0 then
    chain := left(split_part(chain, E'\n  File "', -1), 2000);
    chain := substr(chain, regexp_instr(chain, E'\n[^ ]') + 1);
  end if;
  return rtrim(chain, E'\n');
end
$$;

-- Returns the fingerprints of many attempts, in their order. It computes one for each group of equal failures, and
-- reads the frames of a shared stack once. The attempts are held in memory, so pass about a thousand at a time.
create or replace function rdq._causes_of(handlers text[], attempts rdq.attempt[], reasons text[] default null) returns text[]
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  frames jsonb;
begin
  if cardinality(attempts) = 1 then
    return array[rdq._cause_of(handlers[1], attempts[1], reasons[1], null)];
  end if;
  select rdq._frames_by_key(array_agg(a.queue), array_agg(a.stack)) into frames from unnest(attempts) a;
  return array(
    select max(f.fingerprint) over (partition by f.kind)
    from (
      select g.place, rank() over alike as kind, case when row_number() over alike = rank() over alike then
        rdq._cause_of(g.handler, g.a, g.reason, frames ->> (g.a).stack)
      end collate "C" as fingerprint
      from (select unnest(handlers), unnest(attempts), unnest(reasons), generate_subscripts(attempts, 1)) g (handler, a, reason, place)
      window alike as (
        order by (g.a).stack collate "C", (g.a).message collate "C", (g.a).error_type, (g.a).outcome,
          (g.a).detail ->> 'rdq_cause' collate "C", g.handler collate "C", (g.a).queue, g.reason collate "C"
      )
    ) f
    order by f.place
  );
end
$$;
