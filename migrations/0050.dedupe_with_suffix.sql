-- The holders of a key that an insert of its bare hash does not meet: see _holder_with_suffix().
create index if not exists dedupe_with_suffix on rdq.dedupe (substr(key_hash, 1, 32)) where length(key_hash) > 32;
