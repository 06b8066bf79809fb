"""Rewrites the hints of the database, which speak of SQL, for somebody at a shell."""

import re
from typing import Final

_NAME: Final = "([a-z0-9][a-z0-9._-]*)"

# Patterns and their replacements. Rights and endpoints have no commands, so their hints stay SQL.
_REWRITES: Final = {
    r"out_of_order => true": "--out-of-order",
    r"\b(keep|clear)_checkpoint\b": r"--\1-checkpoint",
    r"the option expired": "--expired",
    r"alone with a run_at": "by its id with --run-at now",
    r"allow_pending => true": "--allow-pending",
    r"since => '-infinity'": "--since 1970-01-01",
    rf"select rdq\.create_queue\('{_NAME}'\);(?= To list)": r"rdq-runner queue create \1",
    r"select rdq\.create_queue\(.*\);(?= To list)": "rdq-runner queue create NAME",
    r" To list the queues: select queue from rdq\.queues;": "\nTo list them: rdq-runner queue list",
    r"select \* from rdq\.tokens;": "rdq-runner token list",
    r"select \* from rdq\.runs;": "rdq-runner runs list",
    r"select \* from rdq\.doctor\(\);": "rdq-runner doctor",
    rf"select \* from rdq\.causes where queue = '{_NAME}';": r"rdq-runner causes --queue \1",
    rf"select fingerprints from rdq\.find_cause\('{_NAME}', '{_NAME}'\);": (
        r"rdq-runner dlq groups --queue \1 --cause \2"
    ),
    rf"select payload from rdq\.payload\('{_NAME}'\);": r"rdq-runner dlq show \1 --payload",
    rf"select status, count\(\*\) from rdq\.tasks where queue = '{_NAME}' group by status": (
        r"'rdq-runner queue show \1'"
    ),
    rf"select rdq\.alter_queue\('{_NAME}', '{{\"(\w+)\": (\d+)}}'\)": (
        r"'rdq-runner queue alter \1 \2=\3'"
    ),
    rf"select rdq\.alter_queue\('{_NAME}', '{{\"recover\": true}}'\);": (
        r"rdq-runner queue alter \1 recover=true"
    ),
    r"call rdq\.tick\(\) until it purges none": "let a runner delete them",
    r"call rdq\.dlq_timeline": "use 'rdq-runner dlq timeline'",
    r"(with|see) rdq\.(create|alter|pause|resume)_queue\b": r"\1 'rdq-runner queue \2'",
    r"with rdq\.(cancel\b|start_run\('cancel', \.\.\.\))": "with 'rdq-runner task cancel'",
    r"rdq\.start_run\('(archive|purge|redrive|restore)', \.\.\.\)": r"'rdq-runner dlq \1'",
    r"(with|after) rdq\.(restore|skip)\b": r"\1 'rdq-runner dlq \2'",
    r"with rdq\.history\b": "with 'rdq-runner dlq history'",
    r"see rdq\.audit_log\b": "see 'rdq-runner audit'",
}


def with_commands(hint: str) -> str:
    """Return a hint with commands in place of the SQL that they stand for."""
    for sql, command in _REWRITES.items():
        hint = re.sub(sql, command, hint)
    return hint
