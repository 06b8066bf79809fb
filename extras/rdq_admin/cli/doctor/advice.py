"""Turns the doctor's advice from SQL into commands, where the command line has one.

``rdq.doctor`` gives its advice only as a text, so that is matched.
"""

import re
from typing import Final
from uuid import UUID

from rdq_admin.operations import queries
from rdq_admin.operations.wording.waiting import LONGEST_NAME, lane_arguments
from rdq_runner.database.watchdog import Connection

# {} is a name, an id or a number, none of which a shell needs quoted.
COMMANDS: Final = {
    "rdq.create_queue('{}')": "queue create {}",
    "rdq.resume_queue('{}')": "queue resume {}",
    "rdq.alter_queue('{}', '{\"{}\": {}}')": "queue alter {} {}={}",
    "rdq.alter_queue('{}', '{\"backoff_cap\": \"{}\"}')": "queue alter {} backoff_cap={}",
    "rdq.alter_queue('{}', '{\"breaker\": {\"sample\": {}}}')": (
        "queue alter {} 'breaker={{\"sample\": {}}}'"
    ),
    "* from rdq.causes where queue = '{}'": "causes --queue {}",
    "* from rdq.running_tasks where queue = '{}' order by claimed_at": "task list {} IN_FLIGHT",
    "setback from rdq.run_status('{}')": "runs show {}",
    "* from rdq.regroup('{}')": "dlq regroup --queue {}",
    "* from rdq.history('{}')": "dlq history {}",
    "rdq.skip('{}')": "dlq skip {}",
    "* from rdq.redrive('{}')": "dlq redrive {}",
    "rdq.resume_run('{}')": "runs resume {}",
    "rdq.cancel_run('{}')": "runs cancel {}",
    "* from rdq.audit_log where action = '{}'": "audit --action {}",
    "* from rdq.lanes where queue = '{}' and open_until is not null": "lane list --queue {}",
    "* from rdq.runners where queues is null or '{}' = any (queues)": "top",
    "* from rdq.runners where alive": "top",
    "* from rdq.runners where not alive": "top",
    "runner, code_version, started_at from rdq.runners where alive": "top",
}
_PATTERNS: Final = {
    re.compile("([a-z0-9][a-z0-9._-]*)".join(map(re.escape, sql.split("{}")))): words
    for sql, words in COMMANDS.items()
}
_OF_A_LANE: Final = re.compile(
    r"rdq\.(?:(resume|set)_lane\(queue, lane(?:, '{\"per_second\": ([0-9]+)}')?\)"
    r"|start_run\('redrive', jsonb_build_object\('queue', queue, 'lane', lane\)\))"
    r" from rdq\.tasks where task_id = '([0-9a-f-]+)'"
)


def for_shell(advice: str, connection: Connection) -> str:
    """Return the advice as a command with its remark; unchanged if only SQL can do it."""
    if named := advice.partition("  -- then, in a shell: ")[2]:
        return named

    def command(statement: re.Match[str]) -> str:
        words = _words(statement[1], connection)
        return f"rdq-runner {words}" if words else statement[0]

    changed = re.sub(r"select ([^;]*);", command, advice.replace(";  -- ", ";  # "))
    return changed if changed.startswith("rdq-runner ") else advice


def _words(selection: str, connection: Connection) -> str | None:
    for pattern, words in _PATTERNS.items():
        if match := pattern.fullmatch(selection):
            return words.format(*match.groups())
    if match := _OF_A_LANE.fullmatch(selection):
        query = queries.lane_of(UUID(match[3]))
        for queue, lane in connection.execute(query.text, query.arguments):
            if len(lane) <= LONGEST_NAME:
                rate = f" per_second={match[2]}" if match[2] else ""
                return f"lane {match[1] or 'redrive'} {lane_arguments(queue, lane)}{rate}"
    return None
