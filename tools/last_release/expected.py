"""How the tests of the last release may differ on today's product, and why.

There are four good reasons, each with a table: something private, an inventory, wording, and a
corrected wrong result. Any other failure is a break, so mend the product. An excuse hides all of a
test's assertions, so prefer a replacement in `MOVED` or `ADAPTED`. Empty all tables when
`history.LAST_RELEASE` moves on.

This is also a plugin of pytest for the release's tests, so it imports nothing of today's tools.
A test that is listed here must fail, so that no excuse outlives its reason. Only one that plays
generated cases may also pass.
"""

from typing import Final

import pytest

MOVED: Final[dict[str, str]] = {
    "rdq._tally": "rdq._life_counts",
    "r.oid = a.role": "r.oid = a.role_oid",
    "from rdq.access where role not in": "from rdq.access where role_oid not in",
    "role::text, array_agg(capability)": "rolname, array_agg(capability)",
    "select role from rdq.access": "select role from rdq.grants",
}
"""Private names that have changed. The tests get the new ones, and so still run."""

ADAPTED: Final[dict[str, str]] = {
    # Private: the pool has fewer times, and the listener says which queue has a task.
    '"PAUSE", "GIVE_WAY", "STARVED"': '"PAUSE"',
    "due=lambda: None, died": "due=lambda _: None, died",
    # Private: rdq.access and rdq.token keep the name of a role in a column of its own.
    'before["access"] = [row for': (
        '[r.update(role=r.get("rolname") or r.get("role_name") or r["role"])'
        ' for r in after["access"] + after["token"]]; before["access"] = [row for'
    ),
    # Private: a cleared checkpoint keeps its row until the attempt ends.
    "'select from rdq.saved_value', 'and null": (
        "'select from rdq.saved_value where value is not null', 'and null"
    ),
    # Private: a column marks this release.
    '"drop table rdq.saved_value cascade"': (
        '"drop table rdq.saved_value cascade; alter table rdq.access drop has_functions cascade"'
    ),
    # Private: a step alters the table behind rdq.grants, so another view holds up the functions.
    'reader.execute("select from rdq.grants")': 'reader.execute("select from rdq.endpoints")',
    r'match=r"rdq\.grants was in use"': 'match="rdq.endpoints was in use"',
    # Private: rdq keeps a list of its own functions, which a test must keep in step.
    '", ".join(name for (name,) in retired))': (
        '", ".join(name for (name,) in retired))\n    execute(dsn, """do $$ begin execute format('
        "'create or replace function rdq._loaded_names() returns text[] language sql stable"
        " return %L::text[]', array(select n from unnest(rdq._loaded_names()) n"
        " where left(n, 1) <> '_' or n in (select proname from pg_proc"
        """ where pronamespace = 'rdq'::regnamespace))); end $$\""")"""
    ),
    "drop view rdq.queue_stats cascade;": (
        "select format('create or replace function rdq._loaded_names() returns text[]"
        " return %L::text[]', rdq._loaded_names() || rdq._routine_name('submit', '1', '{queue}'))"
        r" \\gexec\ndrop view rdq.queue_stats cascade;"
    ),
    # Inventory: only migrate runs one of the files of sql/.
    "sorted([schema_files.BEGIN, *included": (
        "sorted([schema_files.BEGIN, schema_files.UNLOCK_ACCESS, *included"
    ),
    # Inventory: there is a new setting, a new option of a redrive, and a new reason to wait.
    'rdq.queue_settings where queue = %s", queue))': (
        """(select queue, settings - 'handlers' as settings from rdq.queue_settings) s"""
        ' where queue = %s", queue))'
    ),
    'only_in_json.add("fingerprints")': 'only_in_json |= {"fingerprints", "clear_checkpoint"}',
    'OF_DEAD_LETTERS |= {"to_queue",': 'OF_DEAD_LETTERS |= {"clear_checkpoint", "to_queue",',
    "locked,damaged,pattern}": "locked,damaged,pattern,subscriber}",
    # Inventory: the doctor has a new advice, which needs a queue whose cap cuts its backoff.
    "select rdq.create_queue('spent',": (
        """select rdq.create_queue('slow', '{"backoff_base": "6h"}'), rdq.create_queue('spent',"""
    ),
    # Private: the reader of the SDK's names uses the TypeScript of the linters.
    "shutil.copy(folder / name, project)": 'shutil.copy(folder / "lint" / name, project)',
    # Wording: fastavro refuses two of these records before rdq names its limit. They stay raw.
    'endless = written("long", 2**60)': 'endless = written("long", 10**6)',
    'record("Empty"), {"type": "fixed", "name": "F", "size": 0})': 'record("Empty"))',
    # Wording.
    'said.count("need not redrive")': 'said.count("tries each task")',
    "A redrive now would fail again": "A redrive now would probably fail again",
    "Fix the code or the payloads": "Fix the cause, and then",
    'match="Dumps and test databases"': 'match="To empty a test database"',
    "and sends its next probe in 49": "and holds its tasks back for another 49",
    "or any unclassified error ends a task": "or any unknown error ends a task",
    "_, hint = rdq(": "*_, hint = rdq(",
    'for line in settings] == [["max_attempts"': 'for line in settings[:1]] == [["max_attempts"',
    # Corrected: "Plain HTTP gets a new connection for each request", so reuse is tested with TLS.
    "def start_keeper(behave, is_secure=False)": "def start_keeper(behave, is_secure=True)",
    '[False, True], ids=["plain", "tls"]': '[True], ids=["tls"]',
    # Corrected: "Every answer decides its attempt", so a 408 is no hang-up.
    "[fin, rst, close_notify, idle_timeout]": "[fin, rst, close_notify]",
    '[*HANG_UPS, answer(405), raw(b"rest of a body" + EMPTY)]': "HANG_UPS",
    # Corrected: "restarts the backoff and the counts". The model plays all other calls.
    "@rule(saves=st.lists(st.tuples(PICK, CHECKPOINT), min_size=1, max_size=4))": "",
    # Corrected: "Recovery no longer repeats a call", so the queue gets the limit of one attempt.
    'SETTINGS = {"recover": True, "ladder": ["1 day"], "on_event"': (
        'SETTINGS = {"recover": True, "max_attempts": 1, "ladder": ["1 day"], "on_event"'
    ),
    '8 if lane == "retrying" else 1': '8 if lane == "retrying" else None',
    '''\'{"recover": true}\')""")\n        submit(db, "dead", key="old")''': (
        '''\'{"recover": true, "max_attempts": 1}\')""")\n        submit(db, "dead", key="old")'''
    ),
    # Corrected: "one crash no longer ends a letter's recovery", so the checker must allow that.
    'l.attempts[l.beyond-1].Outcome != "FAILED"': (
        "!slices.ContainsFunc(l.attempts[:l.beyond],"
        ' func(a *record) bool { return a.Outcome == "FAILED" })'
    ),
    '"it died of a crash":         {func(s *story) {': (
        '"it died of crashes": {func(s *story) { s.attempts[0].Outcome = "LEASE_EXPIRED";'
    ),
    # Corrected: "The doctor warns of recent dead letters". All its other findings are compared.
    "assert shift.findings() == {}": 'assert all("have died" in f for f in shift.findings())',
    "'info' $$, 'ends it, although": "'info' and finding !~ 'has died' $$, 'ends it, although",
    "d.subject ~ '^(q|redrive .*)$'": "d.subject ~ '^(q|redrive .*)$' and d.finding !~ 'have died'",
    "pg_temp.found('q'), 'info: more than 1000 dead": (
        "substring(pg_temp.found('q') from 'info.*'), 'info: more than 1000 dead"
    ),
}
"""Further replacements in the tests. Each names one of the four reasons."""

UNSUPPORTED: Final[dict[str, str]] = {"pythons.VERSIONS)": "pythons.VERSIONS[-1:])"}
"""Replacements that leave out the Pythons which the changelog drops. The test runs on the rest."""

Excuses = dict[str, tuple[str, ...]]
"""Tests by their reason: the path below tests/ or pgtap_tests/, and the start of a name."""

PRIVATE: Final[Excuses] = {
    "an upgrade drops only the functions that rdq once had": (
        "runner/schema/test_upgrade.py::test_a_private_routine_outlives_its_version_by_an_hour",
    ),
}
"""The test uses something that no program may rely on."""

INVENTORY: Final[Excuses] = {
    "there are new functions": (
        "base/access/each_capability_has_its_functions_and_views",
        "base/audit/each_function_of_operators_and_admins_leaves_one_row",
        "base/hardening/every_public_function_and_view_is_in_a_capability",
        "base/hardening/no_collation_of_an_argument_changes_what_a_call_does",
        "sql/races/test_open_transactions.py::test_every_public_function_is_called",
        "sql/races/test_rights.py::test_whatever_an_operator_can_call_is_tested_here",
    ),
    "there are new columns": ("erasure/every_column_is_erased_or_harmless",),
    "there is a new setting": (
        "acceptance/test_settings.py::test_every_setting_has_an_example_that_is_not_its_default",
    ),
    "there is a new command": (
        "admin/cli/test_help.py::test_the_script_that_tries_the_commands_has_every_command",
        "admin/cli/test_show_sql.py::test_every_command_is_tested_here",
        "docs/test_help_examples.py::test_every_command_is_typed_here",
    ),
    "task list takes more words": (
        "admin/operations/test_moments.py::test_the_command_line_takes_words_in_any_case",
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
    "the command `causes` gives other advice": (
        "docs/test_reference.py::test_the_pictures_of_the_command_line_show",
    ),
}
"""The test compares a text for people."""

_POOL: Final = "runner/callbacks/reuse/test_pool.py::"

CORRECTED: Final[Excuses] = {
    "Every answer decides its attempt": (
        _POOL + "test_what_arrives_on_an_idle_connection_answers_no_request[408",
        "runner/callbacks/reuse/test_resends.py::test_any_failure_of_the_second_request",
    ),
    "Plain HTTP gets a new connection for each request": (
        _POOL + "test_a_server_that_reads_no_body_does_not_refuse_the_next_task",
        _POOL + "test_an_idle_connection_does_not_block_a_single_threaded_server",
        _POOL + "test_a_busy_connection_does_not_starve_another_at_a_single_threaded_server",
        _POOL + "test_a_server_that_gives_no_length_is_asked_to_close",
    ),
    "gets eight attempts instead of five": (
        "docs/test_readme.py::test_an_error_kills_a_task_when_its_schedule_says[a bug-error6",
    ),
    "in a checkpoint restarts the backoff and the counts": (
        "acceptance/test_resume.py::test_a_mailing_misses_nobody",
        "sql/resume/test_table.py::test_each_cell_holds[checkpoint-claiming_ahead-",
    ),
    "The default `ambiguous_attempts` no longer cuts a task's own `max_attempts`": (
        "admin/cli/operate/test_attempt_limits.py::test_submit_warns_even_a_role",
    ),
}
"""The test expects a wrong result. Each key quotes the changelog's newest "Corrected results"."""

KINDS: Final = {
    "private": PRIVATE,
    "inventory": INVENTORY,
    "wording": WORDING,
    "corrected result": CORRECTED,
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
