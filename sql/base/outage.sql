-- Outage: which errors speak of their destination, and not of their task.

create or replace function rdq._is_classified(failure jsonb) returns boolean
language sql immutable
return failure @? '$ ? (@.class != null || @.chains[*][*].class != null || @.chains[*][*].status != null)';

comment on function rdq._is_classified(jsonb) is 'Tells whether a worker has reported a failure with a class or an HTTP status.';

create or replace function rdq._blames_destination(attempt rdq.attempt, settings rdq.queue) returns boolean
language plpgsql stable
as $$
begin
  return case attempt.error_class
    when 'TRANSIENT' then true
    when 'PERMANENT' then rdq._may_be_refusal(attempt, settings)
    when 'AMBIGUOUS' then attempt.is_refusal is not null
      -- How common libraries name a timeout or a lost connection. The name of a package does not count.
      or attempt.error_type ~ '^(http|grpc)[.][0-9A-Z_]+$|^httpx[.](Read|Write)Error$|(^|[.])(ECONN[A-Z]+|EPIPE|ETIMEDOUT)$'
      or attempt.error_type in ('io.EOF', 'io.ErrUnexpectedEOF', 'java.io.EOFException')
      or split_part(attempt.error_type, '.', -1)
        ~ '[Tt]imed?[Oo]ut|[Dd]eadlineExceeded|Connect(?!or)|Disconnected|Socket|BrokenPipe|RemoteProtocol|Client(OS|Payload)|Chunked'
      or rdq._classify(null, attempt.error_type, settings.error_rules || '{"match": "*"}') is not null
  end is true;
end
$$;

comment on function rdq._blames_destination(rdq.attempt, rdq.queue) is
'Tells whether an error speaks of its destination. One that is AMBIGUOUS only by default does not: it may be a bug after the effect.';
