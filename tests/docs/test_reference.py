"""The generated references and the pictures show what rdq says and does now."""

import pytest

import rdq_runner
from tools import (
    command_reference,
    python_reference,
    runner_reference,
    screenshots,
    server_reference,
)
from tools.reference import PATH, reference


def test_the_sql_reference_is_what_the_catalogue_says(database: str) -> None:
    assert PATH.read_text(encoding="utf-8") == reference(database), "stale: run make reference"


def test_the_python_reference_is_what_the_docstrings_say_of_every_public_name() -> None:
    page = python_reference.PATH.read_text(encoding="utf-8")
    assert page == python_reference.reference(), "stale: run python -m tools.python_reference"
    assert [name for name in rdq_runner.__all__ if f"### `{name}`" not in page] == []


def test_the_reference_of_commands_is_what_their_help_says() -> None:
    page = command_reference.PATH.read_text(encoding="utf-8")
    assert page == command_reference.reference(), "stale: run python -m tools.command_reference"


@pytest.mark.slow
def test_the_pictures_of_the_command_line_show_what_it_prints(database: str) -> None:
    for path, picture in screenshots.take(database).items():
        shown = screenshots.text_of(path.read_text(encoding="utf-8"))
        assert shown == screenshots.text_of(picture), "stale: run make reference"


def test_the_references_of_server_and_runner_are_what_these_declare() -> None:
    files = (server_reference.files() | runner_reference.files()).items()
    stale = [path.name for path, text in files if path.read_text(encoding="utf-8") != text]
    assert not stale, "stale: run make reference"
