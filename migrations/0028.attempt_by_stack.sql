-- Whether an attempt still has a stack of rdq.stack. Only a text of this length can be a key.
create index if not exists attempt_by_stack on rdq.attempt (stack collate "C") where octet_length(stack) = 23;
