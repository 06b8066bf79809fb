"""A stack is what Python prints, without the marks that point at a part of a line."""

import re
import subprocess
import sys
import traceback
from collections.abc import Callable
from functools import partial

import pytest

from rdq_runner.tasks.calls import call
from rdq_runner.tasks.outcomes import describe
from rdq_runner.testing import make_task
from rdq_runner.text import storable, tracebacks
from tests.support.commands import ROOT


def descend(depth: int) -> None:
    if depth > 0:
        descend(depth - 1)
    raise ValueError("at the bottom")


def caused() -> None:
    try:
        descend(0)
    except ValueError as error:
        raise KeyError("not charged") from error


def on_the_way() -> None:
    try:
        caused()
    except KeyError:
        raise TypeError("two\nlines")  # noqa: B904


def silenced() -> None:
    try:
        caused()
    except KeyError:
        raise TypeError("on purpose") from None


def in_a_circle() -> None:
    one, other = ValueError("one"), ValueError("other")
    one.__cause__, other.__cause__ = other, one
    raise one


def with_a_note() -> None:
    error = ValueError("charged?")
    error.add_note("a note")
    raise error


def grouped() -> None:
    raise ExceptionGroup("both", [caught(on_the_way), ExceptionGroup("in", [caught(with_a_note)])])


def caused_by_a_group() -> None:
    try:
        grouped()
    except ExceptionGroup as error:
        raise LookupError from error


def with_a_cause_that_is_empty() -> None:
    class Errors(ValueError):
        def __len__(self) -> int:
            return 0

    try:
        raise Errors
    except Errors as error:
        raise KeyError from error


def misspelt() -> None:
    descent  # type: ignore[name-defined]  # noqa: B018, F821


def misspelt_attribute() -> None:
    _ = [].appendd  # type: ignore[attr-defined]


def misspelt_module() -> None:
    from collections import OrderedDictt  # type: ignore[attr-defined]  # noqa: F401


def without_message(*_: object) -> None:
    raise ValueError


def of_two_lines() -> None:
    raise KeyError("a\nb")


def unprintable() -> None:
    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise KeyboardInterrupt

    raise UnprintableError


def of_no_module() -> None:
    raise type("Homeless", (Exception,), {"__module__": None})("where?")


def of_the_main_module() -> None:
    raise type("Main", (Exception,), {"__module__": "__main__"})("None")


def with_odd_notes() -> None:
    error = ValueError("odd")
    error.__notes__ = 7  # type: ignore[assignment]
    raise error


def without_source() -> None:
    exec(compile("raise ValueError('out of nowhere')", "<nowhere>", "exec"))


def caught(function: Callable[[], object]) -> Exception:
    """Return what a function raises."""
    try:
        function()
    except Exception as error:
        return error
    raise AssertionError


@pytest.mark.parametrize(
    "function",
    [
        *[partial(descend, depth) for depth in (0, 2, 3, 4, 50)],
        caused,
        on_the_way,
        silenced,
        in_a_circle,
        with_a_note,
        grouped,
        caused_by_a_group,
        with_a_cause_that_is_empty,
        misspelt,
        misspelt_attribute,
        misspelt_module,
        without_message,
        of_two_lines,
        unprintable,
        of_no_module,
        of_the_main_module,
        with_odd_notes,
        without_source,
    ],
)
def test_a_stack_is_what_python_prints_without_its_marks(function: Callable[[], object]) -> None:
    error = caught(function)
    lines = "".join(traceback.format_exception(error)).splitlines(keepends=True)
    unmarked = [line for line in lines if not re.fullmatch(r"[ |]+[~^]+\n", line)]
    for _ in range(2):  # the second time from the cache
        assert tracebacks.stack(error) == "".join(unmarked)


def test_the_mark_of_bad_syntax_is_kept() -> None:
    error = caught(partial(compile, "1 +* 2", "<nowhere>", "exec"))
    assert tracebacks.stack(error).endswith("    1 +* 2\n       ^\nSyntaxError: invalid syntax\n")


def test_an_exception_that_was_never_raised_has_no_frames() -> None:
    assert tracebacks.stack(ValueError("alone")) == "ValueError: alone\n"


def test_the_frame_that_calls_a_handler_is_left_out() -> None:
    stack = tracebacks.stack(caught(partial(call, without_message, make_task(""))))
    assert re.findall(r", in (\w+)", stack) == ["caught", "without_message"]


def test_stacks_that_differ_in_one_line_number_are_distinguished() -> None:
    def fail(first: bool) -> None:
        if first:
            raise ValueError
        raise ValueError

    one, other = (caught(partial(fail, first)) for first in (True, False))
    numbers = [error.__traceback__.tb_next.tb_lineno for error in (one, other)]  # type: ignore[union-attr]
    for _ in range(2):
        for error, number in zip((one, other), numbers, strict=True):
            assert f"line {number}, in fail" in tracebacks.stack(error)


def test_the_cache_of_tracebacks_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tracebacks, "_MOST_KEPT", 10)
    kept: dict[object, object] = {}
    monkeypatch.setattr(tracebacks, "_kept", kept)
    for number in range(30):
        code = compile("raise ValueError", f"<{number}>", "exec")
        error = caught(partial(exec, code))
        assert f'File "<{number}>"' in tracebacks.stack(error)
        assert 0 < len(kept) <= 10


def test_a_long_line_of_a_stack_has_the_limit_of_a_message() -> None:
    stack = describe(ValueError("é" * 10_000)).stack
    assert stack is not None
    assert stack.endswith(storable.CUT)
    assert len(stack.encode()) <= storable.MESSAGE_BYTES


def test_a_long_message_of_many_lines_does_not_crowd_out_the_frames_of_a_cause() -> None:
    def fail() -> None:
        try:
            descend(0)
        except ValueError as error:
            raise RuntimeError("a line of output\n" * 10_000) from error

    for error in (caught(fail), ExceptionGroup("all", [caught(fail)])):
        stack = tracebacks.stack(error)
        assert stack.count(storable.CUT.strip()) == 1
        assert len(stack.encode()) < 2 * storable.MESSAGE_BYTES


WITHOUT_DESCRIPTORS = """
import resource
from rdq_runner.text.tracebacks import stack

error = RuntimeError("second")
error.__cause__ = OSError("first")
resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
print(stack(error))
"""


def test_a_process_that_can_open_no_file_still_has_the_stack_with_its_cause() -> None:
    command = [sys.executable, "-c", WITHOUT_DESCRIPTORS]
    printed = subprocess.check_output(command, cwd=ROOT, text=True)
    assert re.findall(r"\w+Error: \w+", printed) == ["OSError: first", "RuntimeError: second"]


def test_a_missing_module_of_a_missing_package_has_its_stack() -> None:
    def need_it() -> None:
        raise ModuleNotFoundError("install it", name="no_package.no_module")

    stack = tracebacks.stack(caught(need_it))
    assert "in need_it\n" in stack
    assert stack.endswith("ModuleNotFoundError: install it\n")
