"""The tests of the last release that may fail on today's product, and why.

There are two good reasons: the test uses something private, or the changelog names the change.
Any other failure is a break, so mend the product. Empty the three tables when
`history.LAST_RELEASE` moves on.

This is also a plugin of pytest for the release's tests, so it imports nothing of today's tools.
A test that is listed here must fail, so that no excuse outlives its reason. Only one that plays
generated cases may also pass.
"""

from typing import Final

import pytest

MOVED: Final = {
    "rdq_runner.cli": "rdq_admin.cli",
    "rdq_runner/cli": "rdq_admin/cli",
    "rdq_runner.certify": "rdq_admin.certify",
    "rdq_runner.cluster": "rdq_admin.cluster",
    "rdq_runner.operations": "rdq_admin.operations",
    "rdq_runner.tasks.handlers import HandlersError": "rdq_runner.handlers import HandlersError",
    "rdq._asked_to_wait": "rdq._requested_wait",
    "rdq._fingerprint": "rdq._single_fingerprint",
}
"""Private names that have changed. The tests get the new ones, or one would fail a whole file."""

# A test is named by its path below tests/ or pgtap_tests/, and by the start of its function's name.
PRIVATE: Final = {
    "compares the release's generated pages with today's source": (
        "docs/test_reference.py::test_the_sql_reference_is",
        "docs/test_reference.py::test_the_python_reference_is",
        "docs/test_reference.py::test_the_reference_of_commands_is",
        "docs/test_reference.py::test_the_references_of_server_and_runner_are",
        "docs/test_reference.py::test_the_pictures_of_the_command_line_show",
    ),
    "compares the release's manual with today's version": (
        "test_version.py::test_the_sdks_and_the_manual_have_the_version_of_the_package[docs/operate",
        "test_version.py::test_the_sdks_and_the_manual_have_the_version_of_the_package[CHANGELOG",
    ),
    "replaces the class EventLoop": (
        "runner/callbacks/test_shortages.py::test_a_handler_that_cannot_start_for_lack_of_resources"
        "_is_released[async]",
    ),
    "creates a Listener": (
        "runner/database/test_pooler_modes.py::test_a_runner_sets_its_isolation_level_only",
    ),
    "drops the indexes by which migrate recognises a release": (
        "runner/schema/test_upgrade.py::test_a_step_that_was_committed_but_not_recorded",
    ),
}

CHANGED: Final = {
    # Each key is a quotation from the newest section of the changelog.
    "the optional packages have moved to `extras/`": (
        "deploy/test_files.py::test_the_image_is_built_from_everything",
    ),
    "Private SQL functions no longer have comments in the database": (
        "base/hardening/every_function_and_view_has_a_comment.sql",
    ),
    # These list all functions, or expect that none is a procedure or runs with its caller's path.
    "which `rdq.work` runs exactly once": (
        "base/access/each_capability_has_its_functions_and_views.sql",
        "base/hardening/every_security_definer_function_pins_its_search_path.sql",
        "base/hardening/no_collation_of_an_argument_changes_what_a_call_does.sql",
        "sql/races/test_open_transactions.py::test_every_public_function_is_called",
        "sql/races/test_rights.py::test_whatever_an_operator_can_call_is_tested_here",
        "sql/test_bodies.py::test_every_name_in_a_body_exists",
    ),
    "gauge `rdq_claimed_ahead`": (
        "runner/monitoring/test_documents.py::test_the_page_explains_every_metric",
    ),
    "Such a call is now a dead letter at once": (
        "engine/history/a_submitted_failure_is_attempt_1.sql",
        "engine/submit/a_submitted_failure_spends_no_budget_of_any_kind.sql",
        "sql/model/test_tasks.py::test_lanes_start_all_that_may_start",
    ),
    "`submit_many` tries again after a deadlock over its keys": (
        "engine/dedupe/many_bulk_submits_in_one_transaction_take_no_savepoint.sql",
    ),
    "`connection` can be a connection string": (
        "runner/producers/stacks/test_connections.py::test_a_refusal_names_what_came",
        "runner/producers/test_guard.py::test_an_invalid_payload_or_option_is_refused",
    ),
    "Other checks no longer connect to the database": (
        "runner/producers/stacks/test_django_tasks.py::test_the_backend_does_what_djangos_manual",
    ),
    "A `Retry-After` in any library's error delays the task's retry": (
        "runner/tasks/test_http_errors.py::test_a_request_to_wait_is_obeyed_and_a_throttle",
    ),
    "and no longer needs five in a row": (
        "recovery/a_cancel_takes_whatever_may_still_run.sql",
        "recovery/five_refusals_in_a_row_are_the_fault_of_the_destination.sql",
        "sql/model/test_recovery.py::test_recovery_runs_nothing_that_it_must_never_take",
    ),
    "rdq no longer calls a deploy during an outage a failed fix": (
        "incidents/standing/a_probe_that_fails_under_a_new_version_shows_a_wrong_fix.sql",
        "incidents/standing/a_task_that_runs_again_is_the_strongest_evidence.sql",
    ),
    "The event `cause_over` has `dead_elsewhere`": (
        "incidents/resolve/the_end_of_a_cause_is_told_once.sql",
    ),
    "Recovery decides whether a letter can go back when it sends the letter": (
        "brokers/recovery_says_which_letters_it_leaves_out.sql",
    ),
    "such as `copy` instead of `untraceable`": (
        "brokers/test_kafka.py::test_a_late_rewritten_letter_recovers_only_if_its_record_is_read",
    ),
    "The tables now call a cause's hash `fingerprint`": (
        "docs/test_recipes.py::test_five_partners_get_every_webhook",
        "docs/test_tutorial.py::test_the_tutorial_goes_as_the_page_tells",
    ),
    "Setting `max_attempts` gives a warning": (
        "docs/test_shell.py::test_the_configuration_is_applied_and_run",
    ),
    "If a queue lacks `recover`, `queue create`": (
        "runner/cli/operate/test_queues.py::test_create_and_alter_print_only_what_was_given",
    ),
    "Pausing a lane that has no tasks gives a warning": (
        "runner/cli/test_night.py::test_a_pause_answers_in_three_lines",
    ),
    "A halted redrive prints its error and its counts only once": (
        "runner/cli/operate/test_canary.py::test_with_fail_fast_it_halts_at_the_first_failure",
        "runner/cli/test_night.py::test_a_halt_shows_its_errors_first",
    ),
    "A cause's page in the console has one verdict": (
        "server/console/test_causes.py::test_a_fix_under_which_redriven_tasks_have_failed",
    ),
    "only after five minutes without a step": (
        "base/access/a_tick_carries_on_the_redrives_of_its_own_queues.sql",
    ),
    "says `routine` instead of `function`": ("watch/doctor/grants_that_do_not_hold_are_found.sql",),
}

_GENERATED: Final = "tests/sql/model/"
"""The ids of tasks are random, so even a seeded run there may not meet the change."""
_PGTAP: Final = "tests/sql/test_pgtap.py::test_usual[pgtap_tests/"


def excuse(test_id: str) -> str | None:
    """Return why a test of the release may fail, or None if it must pass."""
    name = test_id.removeprefix(_PGTAP).removeprefix("tests/")
    for kind, table in (("private", PRIVATE), ("changelog", CHANGED)):
        for reason, tests in table.items():
            if name.startswith(tests):
                return f"{kind}: {reason}"
    return None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if reason := excuse(item.nodeid):
            must_fail = not item.nodeid.startswith(_GENERATED)
            item.add_marker(pytest.mark.xfail(reason=reason, strict=must_fail))
