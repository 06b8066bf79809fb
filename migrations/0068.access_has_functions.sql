-- Access notes whether its role may execute the capability's functions, for a restore to compare (base/roles.sql).

alter table rdq.access add column if not exists has_functions boolean;
