"""How the tests of the last release may differ on today's product, and why.

There are five good reasons, each with a table: something private, an inventory, wording, a
corrected wrong result, and the reuse of connections. Any other failure is a break, so mend the
product. An excuse hides all of a test's assertions, so prefer a replacement in `MOVED` or
`ADAPTED`. Empty all tables when `history.LAST_RELEASE` moves on.

This is also a plugin of pytest for the release's tests, so it imports nothing of today's tools.
A test that is listed here must fail, so that no excuse outlives its reason. Only one that plays
generated cases may also pass.
"""

from typing import Final

import pytest

MOVED: Final[dict[str, str]] = {
    # A name that is also a common word changes only where it is imported.
    "logs import LOGGER, say": "logs import LOGGER, log as say",
    "logs import JsonFormatter, Lines, say": "logs import JsonFormatter, Lines, log as say",
    "database import recovery": "database import outage_grace as recovery",
    "database.recovery import Recovery": "database.outage_grace import OutageGrace as Recovery",
    "client.recovery": "client.outage_grace",
    "recovery_seconds": "outage_grace_seconds",
    "database.mistakes": "database.configuration_errors",
    "_setting_rules": "_setting_definitions",
    "say_each": "log_each",
    "Rarely": "LogThrottle",
    "_rarely": "_log_throttle",
    "IN_VAIN_SECONDS": "EMPTY_CLAIM_BACKOFF_SECONDS",
    "LONGEST_IN_VAIN_SECONDS": "LONGEST_EMPTY_CLAIM_BACKOFF_SECONDS",
    "_keep_apart": "_enforce_exclusion",
    "rdq._redrive": "rdq._redrive_letters",
    "rdq._suspect": "rdq._blame",
    "suspect => c.suspect": "blamed => c.suspect",
    "_after_extra_attempt": "_delay_after_extra_attempt",
    "_after_own_attempt": "_delay_after_own_attempt",
}
"""Private names that have changed. The tests get the new ones, and so still run."""

ADAPTED: Final[dict[str, str]] = {
    # Private: without a lane, lease.seq is the place to which a claim ahead returns.
    "l.seq, 'IN_FLIGHT'": "case when l.lane_id is not null then l.seq end, 'IN_FLIGHT'",
    "{claim_token,claimed_at,expires_at}": "{claim_token,claimed_at,expires_at,seq}",
    # Private: a low-water mark lies just before its ticket, and the horizon rises with it.
    "due_from = (select due_at from": "due_from = (select rdq._just_before(due_at) from",
    "looked_at) = (now(), now(), now(), now())": (
        "looked_at) = (now(), now(), now(), now());"
        " update rdq.horizon set (announced_at, settled_at) = (now(), now())"
        " returning setval('rdq.horizon_time', rdq._seq_at(now()))"
    ),
    # Private: rdq.why has replaced a function of the command line.
    '" ".join(advice({"queue": "q", "lane": options.get("lane")}, cause, None))': (
        'rows("select summary from rdq.why(%s)", following)[0][0]'
    ),
    # Private: the packages of extras/ are imported through links here.
    "Path(pytest_rdq.__file__)": "Path(pytest_rdq.__file__).resolve()",
    # Inventory: the release has examples only of its own routes, methods and filter keys.
    "scenes import EXAMPLES, ROUTES, Scene": (
        "scenes import EXAMPLES, ROUTES, Scene; ROUTES = {name: ROUTES[name] for name in EXAMPLES}"
    ),
    "scenes import ROUTES, Scene": "scenes import EXAMPLES, ROUTES, Scene",
    "(route, {}) for route in ROUTES": "(route, {}) for route in EXAMPLES",
    '"--checks=all"': '"--checks=all", "--exclude-path-regex=/(why|snooze|[a-z-]*checkpoint)$"',
    "{*requests} == {*SERVICE.methods_by_name}": "{*requests} <= {*SERVICE.methods_by_name}",
    'only_in_json |= {"cause",': 'only_in_json |= {"code_version", "cause",',
    # Inventory: a Celery worker has one more connection, for a check at its start. It is no call's.
    'app = celery.Celery(broker=URL, task_cls="rdq_brokers.celery:Task")': (
        "import rdq_brokers.celery_store; rdq_brokers.celery_store.check = lambda app: None;"
        ' app = celery.Celery(broker=URL, task_cls="rdq_brokers.celery:Task")'
    ),
    # Wording: people see a redrive as SENT while its results are pending.
    'terminal.expect("DONE:': 'terminal.expect("SENT:',
    # Wording: a row that does not fit is told with its column.
    "is not a valid jobs.item": 'is not a valid jobs.item: column "count" is not a valid integer',
    # Corrected, as quoted below: the model has the old withdrawal, so it plays all other calls.
    "@rule(order=ORDERS, replaces=st.booleans())": "",
    # Corrected: cause_ongoing "comes again when more have arrived", so once for each lull.
    "assert not kinds - Counter([*ALARMS,": (
        "times = sorted(o.delivered_at for o in shop.orders if o.delivered_at and o.calls > 1);"
        " lulls = sum(later - earlier >= 14 * MINUTE for earlier, later in zip(times, times[1:]));"
        ' assert not kinds - Counter([*["cause_ongoing"] * lulls, *ALARMS,'
    ),
}
"""Further replacements in the tests. Each names one of the five reasons."""

Excuses = dict[str, tuple[str, ...]]
"""Tests by their reason: the path below tests/ or pgtap_tests/, and the start of a name."""

PRIVATE: Final[Excuses] = {
    "calls the command line's own wording, which rdq.why has replaced": (
        "brokers/test_front_ends.py::test_a_sent_letter_says_how_long",
    ),
    "writes a low-water mark without a horizon, and expects a row in rdq.gate": (
        "lanes/lane/under_a_mark_a_lane_in_use_keeps_its_gate",
    ),
    "drops the indexes by which migrate recognises a release": (
        "runner/schema/test_upgrade.py::test_a_step_that_was_committed_but_not_recorded",
    ),
    "expects the strongest lock on a table that only gains an index": tuple(
        "runner/schema/test_steps.py"
        f"::test_install_sql_first_locks_just_the_tables_of_the_steps_that_a_release_lacks[{step}"
        for step in ("0015", "0034", "0048", "0053", "0057", "0059")
    ),
}
"""The test uses something that no program may rely on."""

INVENTORY: Final[Excuses] = {
    "there are new functions": (
        "base/access/each_capability_has_its_functions_and_views",
        "base/audit/each_function_of_operators_and_admins_leaves_one_row",
        "base/hardening/no_collation_of_an_argument_changes_what_a_call_does",
        "sql/races/test_open_transactions.py::test_every_public_function_is_called",
        "sql/races/test_rights.py::test_whatever_an_operator_can_call_is_tested_here",
    ),
    "there are two sequences, which every role may read so that its dumps keep working": (
        "base/access/nobody_but_the_owner_touches_a_table",
        "base/hardening/all_that_is_stored_can_be_copied_to_another_server",
        "base/hardening/nobody_but_the_owner_has_a_privilege_on_a_table",
        "base/hardening/nothing_is_given_to_public",
        "runner/schema/test_install.py::test_the_default_privileges_of_the_owner_do_not_reach",
    ),
    "there are new columns": ("erasure/every_column_is_erased_or_harmless",),
    "rdq.lease is now among the tables that an upgrade indexes": tuple(
        "runner/schema/test_releases.py"
        f"::test_an_upgrade_waits_for_no_table_that_it_leaves_as_it_is[{way}-0a98dbb9"
        for way in ("with_psql", "with_the_statement")
    ),
    "there is a new command": (
        "admin/cli/test_help.py::test_the_script_that_tries_the_commands_has_every_command",
        "admin/cli/test_show_sql.py::test_every_command_is_tested_here",
        "docs/test_help_examples.py::test_every_command_is_typed_here",
    ),
    "there is a new filter key, code_version": (
        "admin/cli/test_help.py::test_no_command_shares_an_option_name_with_run",
        "server/console/test_mistakes.py"
        "::test_a_filter_that_would_be_ignored_is_refused[/dead-letters/export.csv?code_version",
    ),
    "events have new fields": (
        "runner/tasks/test_events.py::test_every_kind_that_the_database_makes",
    ),
    "the release's references lack what is new": (
        "docs/test_reference.py::test_the_sql_reference_is",
        "docs/test_reference.py::test_the_python_reference_is",
        "docs/test_reference.py::test_the_reference_of_commands_is",
        "docs/test_reference.py::test_the_references_of_server_and_runner_are",
        "runner/monitoring/test_documents.py::test_the_page_explains_every_metric",
    ),
}
"""The test lists all things of a kind, and there are more now. None has gone."""

WORDING: Final[Excuses] = {
    "the command `causes` says more of a cause": (
        "docs/test_reference.py::test_the_pictures_of_the_command_line_show",
    ),
}
"""The test compares a text for people."""

CORRECTED: Final[Excuses] = {
    "An attempt without a `detail` keeps that status": (
        "base/policy/hints_decide_the_wait_and_the_outage_but_no_class",
    ),
    "Its daily reminder also comes in a pause": (
        "incidents/notify/ten_failing_tasks_of_a_cause_are_announced",
    ),
    "The console never advises doing nothing while an error goes on": (
        "server/console/test_recovery.py"
        "::test_a_cause_has_one_verdict_which_says_whether_to_act[failure0-",
    ),
    "A withdrawn task that has not succeeded is cancelled": (
        "engine/withdraw/a_replacement_never_joins_a_withdrawn_task",
        "engine/withdraw/recovery_never_runs_what_was_withdrawn",
        # Its 2,000 letters have the key that it withdraws.
        "sql/plans/test_withdraw.py::test_a_withdrawal_reads_neither_other_letters",
    ),
    """A model with `extra="allow"` gets the producer's defaults again""": (
        "runner/tasks/test_unset_fields.py::test_they_are_found_whatever_classes",
    ),
}
"""The test expects a wrong result. Each key quotes the changelog's newest "Corrected results"."""

REUSE: Final[Excuses] = {}
"""The test expects a new connection for each callback."""

KINDS: Final = {
    "private": PRIVATE,
    "inventory": INVENTORY,
    "wording": WORDING,
    "corrected result": CORRECTED,
    "reuse of connections": REUSE,
}

_GENERATED: Final = "tests/sql/model/"
"""The ids of tasks are random, so even a seeded run there may not meet the change."""
_PGTAP: Final = "tests/sql/test_pgtap.py::test_usual[pgtap_tests/"


def excuse(test_id: str) -> str | None:
    """Return why a test of the release may fail, or None if it must pass."""
    name = test_id.removeprefix(_PGTAP).removeprefix("tests/")
    for kind, table in KINDS.items():
        for reason, tests in table.items():
            if name.startswith(tests):
                return f"{kind}: {reason}"
    return None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if reason := excuse(item.nodeid):
            must_fail = not item.nodeid.startswith(_GENERATED)
            item.add_marker(pytest.mark.xfail(reason=reason, strict=must_fail))
