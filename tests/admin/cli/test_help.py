"""The help and the reference page of the command line are complete and correct."""

import re

import click
import pytest
from click.testing import CliRunner

from rdq_admin.cli.exits import MEANINGS, Exit
from rdq_admin.cli.program import main
from rdq_admin.operations.filter_keys import FILTERS
from tests.support.command_tree import ASKING, EVERYTHING, OURS, examples, parse
from tests.support.night_page import COMMANDS, shell_lines

GROUPS = {path[:length] for path in EVERYTHING for length in range(len(path))}
PAGES = sorted([*GROUPS, *EVERYTHING])
STARTING_RUNS = [p for p in OURS if any(each.name == "background" for each in OURS[p].params)]


@pytest.mark.parametrize("path", OURS, ids=" ".join)
def test_every_command_has_a_description_and_valid_examples(
    path: tuple[str, ...],
) -> None:
    result = CliRunner().invoke(main, [*path, "--help"])
    assert result.exit_code == 0
    described = OURS[path].help or ""
    assert re.match(r"[A-Z].*\.", described)
    _, _, shown = described.partition("Example:\n")
    found = examples(shown)
    assert found
    for words in found:
        assert tuple(words[: len(path)]) == path
        parse(words)


@pytest.mark.parametrize("path", ASKING, ids=" ".join)
def test_every_command_has_the_common_options(path: tuple[str, ...]) -> None:
    flags = {flag for option in ASKING[path].params for flag in option.opts}
    assert flags >= {"--json", "--jsonl", "--wide", "--show-sql", "--dsn", "--config"}


def test_no_command_shares_an_option_name_with_run() -> None:
    # These say where the database is, so a configuration file sets them for all commands.
    common = {"dsn", "all_nodes", "nodes", "password_command", "config", "help"}
    runner = {option.name for option in EVERYTHING["run",].params} - common
    # The file sets no filter: see test_the_settings_of_a_runner_do_not_filter.
    runner -= {key.name for key in FILTERS}
    for path, command in OURS.items():
        assert runner.isdisjoint(option.name for option in command.params), path


def test_every_option_has_a_help_text() -> None:
    for path, command in EVERYTHING.items():
        for option in command.params:
            assert not isinstance(option, click.Option) or option.help, (path, option.name)


@pytest.mark.parametrize("path", PAGES, ids=" ".join)
def test_every_help_page_fits_a_terminal_of_80_columns(path: tuple[str, ...]) -> None:
    shown = CliRunner().invoke(main, [*path, "--help"], terminal_width=80, prog_name="rdq-runner")
    _usage, *lines = shown.output.splitlines()
    assert max(map(len, lines)) <= 80
    # A description in a list of commands is not cut, and no option is broken at its hyphen.
    assert [line for line in lines if re.search(r"\.\.\.$|--[\w-]+-$", line)] == []


def test_the_script_that_tries_the_commands_has_every_command_in_valid_examples() -> None:
    lines = examples("\n".join(shell_lines(COMMANDS)))
    for words in lines:
        parse(words)
    shown = {tuple(words[:length]) for words in lines for length in (1, 2)}
    left_out = {*OURS} - shown
    rare = {("queue", "drop"), ("queue", "drop-policy"), ("reset",)}
    assert left_out <= {("task", "show"), ("runs", "show"), *rare}


def test_the_first_page_fits_a_screen_and_has_all_commands() -> None:
    shown = CliRunner().invoke(main, ["--help"], terminal_width=78).output
    assert len(shown.splitlines()) <= 24
    rows = shown.partition("Commands:\n")[2].splitlines()
    listed = [name for row in rows for name in row.rpartition("  ")[2].split(", ")]
    assert sorted(listed) == sorted(main.commands)


@pytest.mark.parametrize("path", STARTING_RUNS, ids=" ".join)
def test_a_command_that_starts_a_run_lists_each_option_once_under_a_heading(
    path: tuple[str, ...],
) -> None:
    shown = CliRunner().invoke(main, [*path, "--help"]).output
    options = [each for each in OURS[path].params if isinstance(each, click.Option)]
    listed = re.findall(r"(?m)^  (--[\w-]+)", shown.partition("\nWhich tasks:\n")[2])
    assert sorted(listed) == sorted(["--help", *(o.opts[0] for o in options)])


def test_every_exit_status_has_a_meaning() -> None:
    assert set(MEANINGS) == set(Exit)
