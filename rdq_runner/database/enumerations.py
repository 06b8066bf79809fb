"""The values that some columns of the schema can have; a test compares them with the database."""

from typing import Final

DEAD_REASONS: Final = (
    "EXHAUSTED",
    "PERMANENT",
    "AMBIGUOUS",
    "DEADLINE",
    "VANISHED",
    "UNROUTABLE",
    "CANCELLED",
    "BEHIND",
    "DEAD_LETTERED",
)

OPEN_REDRIVE_STATES: Final = ("RUNNING", "PAUSED", "HALTED")
"""The states of a bulk redrive that is not finished."""

REDRIVE_STATES: Final = (*OPEN_REDRIVE_STATES, "DONE", "CANCELLED")

_OWN_ACTIONS: Final = (
    "alter_queue",
    "alter_redrive",
    "archive",
    "archive_many",
    "cancel",
    "cancel_many",
    "cancel_where",
    "close_breaker",
    "correct_times",
    "create_queue",
    "create_token",
    "declare_policy",
    "drain",
    "drop_endpoint",
    "drop_policy",
    "drop_queue",
    "drop_ticket",
    "erase",
    "finish_recovery",
    "finish_redrive",
    "grant_access",
    "halt_redrive",
    "import_tasks",
    "note_cause",
    "open_breaker",
    "pause_lane",
    "pause_queue",
    "purge",
    "purge_audit",
    "purge_batch",
    "purge_many",
    "redrive",
    "redrive_where",
    "regroup",
    "reset",
    "restore",
    "restore_many",
    "resume_lane",
    "resume_queue",
    "resume_recovery",
    "retention",
    "retry_many",
    "retry_now",
    "retry_now_batch",
    "revert",
    "revert_redrive",
    "revoke_access",
    "revoke_token",
    "set_checkpoint",
    "set_endpoint",
    "set_lane",
    "settle_task",
    "skip",
    "skip_redrive",
    "start_recovery",
    "stop_recovery",
    "withdraw",
)
_RUN_ACTIONS: Final = {
    f"{event}_{verb}"
    for event in ("start", "pause", "resume", "cancel")
    for verb in ("redrive", "cancel", "archive", "restore", "purge")
} - {"start_redrive"}  # which the audit calls redrive_where

STORED_ACTIONS: Final = ("purge_where", "redrive_lane")
"""No function records these, but an audit may have such rows."""

AUDIT_ACTIONS: Final = tuple(sorted({*_OWN_ACTIONS, *_RUN_ACTIONS, *STORED_ACTIONS}))
"""Everything that the audit records: what people did, and what rdq did by itself."""
