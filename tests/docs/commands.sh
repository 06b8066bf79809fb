# The commands for operators, in an order in which test_dead_letters.py can type them.
rdq-runner submit payments charge '{"order": 42}' --lane acme --run-at 'in 5m'
rdq-runner console --read-only --port 8080
rdq-runner top
rdq-runner task list payments PENDING
rdq-runner task search tenant=acme --queue payments --status SUCCEEDED
rdq-runner task show 01980000-0000-7000-8000-000000000000
rdq-runner task why 01980000-0000-7000-8000-000000000000   # why it is not running
rdq-runner task checkpoint 01980000-0000-7000-8000-000000000000   # how far it got
rdq-runner retries --tasks --lane acme
rdq-runner retry-now 01980000-0000-7000-8000-000000000000
rdq-runner retry-now --fingerprint 0123456789abcdef --per-second 20
rdq-runner causes --since 2h   # failing and dead tasks, by cause
rdq-runner dlq groups --queue payments --cause 0123456789abcdef
rdq-runner dlq groups --by lane
rdq-runner dlq standing --queue payments --cause 0123456789abcdef   # is it over?
rdq-runner recovery list --queue webhooks
rdq-runner recovery stop webhooks 0123456789abcdef --reason 'sent by hand'
rdq-runner recovery resume webhooks 0123456789abcdef
rdq-runner dlq list --error-type '*Timeout*' --since 2h
rdq-runner dlq history 01980000-0000-7000-8000-000000000000 --wide   # with stacks
rdq-runner dlq timeline --queue payments --bucket 5m
rdq-runner dlq trends --queue payments
rdq-runner dlq versions payments --handler charge   # has the fix run?
rdq-runner dlq note payments 0123456789abcdef --resolved-in v13
rdq-runner dlq notes --queue payments               # REOPENED if a cause is back
rdq-runner dlq regroup --queue payments
rdq-runner dlq redrive --queue payments --cause 0123456789abcdef --per-second 200 --watch
rdq-runner runs list
rdq-runner runs tasks  01980000-0000-7000-8000-000000000000 --state succeeded
rdq-runner runs watch  01980000-0000-7000-8000-000000000000
rdq-runner runs pause  01980000-0000-7000-8000-000000000000
rdq-runner runs resume 01980000-0000-7000-8000-000000000000
rdq-runner runs alter  01980000-0000-7000-8000-000000000000 --per-second 50
rdq-runner runs cancel 01980000-0000-7000-8000-000000000000 --reason 'not fixed'
rdq-runner dlq in-common --queue payments
rdq-runner dlq list --queue payments --where currency=NOR
rdq-runner runs revert 01980000-0000-7000-8000-000000000000
rdq-runner dlq export --queue payments --output payments.jsonl
rdq-runner dlq import payments.jsonl
rdq-runner dlq run 01980000-0000-7000-8000-000000000000 --handlers myapp.handlers --pdb
rdq-runner dlq edit 01980000-0000-7000-8000-000000000000
rdq-runner dlq show 01980000-0000-7000-8000-000000000000 --payload > order.json
rdq-runner dlq redrive 01980000-0000-7000-8000-000000000000 --payload-file order.json
rdq-runner dlq revert 01980000-0000-7000-8000-000000000000      # the last edit
rdq-runner dlq revert 01980000-0000-7000-8000-000000000000 42   # the edit with this audit id
rdq-runner dlq archive --queue payments --lane acme
rdq-runner dlq archived --queue payments
rdq-runner dlq restore --queue payments --lane acme
rdq-runner dlq purge --queue payments --error-type InvalidOrder --until '30 days ago'
rdq-runner dlq purge --queue payments --error-type InvalidOrder --background
rdq-runner runs list
rdq-runner runs cancel 01980000-0000-7000-8000-000000000000
rdq-runner task cancel 01980000-0000-7000-8000-000000000000
rdq-runner task settle 01980000-0000-7000-8000-000000000000 FAILED
rdq-runner task cancel --queue mails --handler newsletter --since 1h
rdq-runner lane list --queue payments --blocked
rdq-runner lane show payments acme
rdq-runner lane set payments acme max_running=20 weight=null   # null: as the queue
rdq-runner lane pause payments acme --until 2h
rdq-runner lane resume payments acme   # also closes its breaker
rdq-runner lane cancel payments acme
rdq-runner lane redrive payments acme
rdq-runner dlq skip 01980000-0000-7000-8000-000000000000   # unblocks a strict lane
rdq-runner queue list
rdq-runner queue show payments
rdq-runner queue create payments max_attempts=4 backoff_base='30 seconds'
rdq-runner queue alter payments lease='5 minutes' max_attempts=null   # null: the default
rdq-runner queue pause payments
rdq-runner queue resume payments
rdq-runner erase kim@shop.example --reason 'ticket 4711'
rdq-runner audit --queue payments --since 2h --wide
rdq-runner token create checkout --for 'web shop' --expires-at 90d
rdq-runner token list
rdq-runner token revoke 0123456789abcdef
rdq-runner completion bash > ~/.local/share/bash-completion/completions/rdq-runner
