"""Stacks begin with the application's code, and mark it."""

import pytest

from rdq_admin.operations.wording.stacks import parts

PYTHON = """\
Traceback (most recent call last):
  File "/srv/venv/lib/python3.12/site-packages/rdq_runner/tasks/attempts.py", line 52, in attempt
    check_answer(handler.function(task))
  File "/srv/shop/hooks.py", line 11, in notify
    response.raise_for_status()
    ~~~~~~~~~~~~~~~~~~~~~~~~~^^
  File "/srv/venv/lib/python3.12/site-packages/httpx/_models.py", line 829, in raise_for_status
    raise HTTPStatusError(message, request=request, response=self)
httpx.HTTPStatusError: Client error '410 Gone'
"""
PYTHON_FRAMES = "\n".join(PYTHON.splitlines()[number] for number in (1, 2, 3, 4, 6, 7))
GROUP = """\
  + Exception Group Traceback (most recent call last):
  |   File "/srv/rdq_runner/tasks/attempts.py", line 52, in attempt
  |     check_answer(handler.function(task))
  |   File "/srv/shop/hooks.py", line 11, in notify
  |     async with asyncio.TaskGroup() as group:
  | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
"""
NODE = """\
Error: no carrier
    at parse (/srv/node_modules/zod/lib/types.js:3:1)
    at carrierOf (/srv/shop/labels.js:14:37)
    at process.processTicksAndRejections (node:internal/process/task_queues:95:5)"""
JAVA = """\
com.shop.LedgerException: could not post
\tat com.shop.Ledger.post(Ledger.java:27)
Caused by: org.postgresql.util.PSQLException: duplicate key
\tat org.postgresql.jdbc.PgStatement.execute(PgStatement.java:413)
\t... 2 more
"""
GO = """\
goroutine 1 [running]:
runtime/debug.Stack()
\t/usr/local/go/src/runtime/debug/stack.go:26 +0x5e
main.push({0x4b8f60, 0x3})
\t/srv/shop/main.go:12 +0x1d
"""


@pytest.mark.parametrize(
    ("stack", "dropped", "marked", "of_libraries"),
    [
        (PYTHON, {1, 2}, [3, 4, 5], 1),
        (GROUP, {1, 2}, [3, 4], 0),
        (NODE, set(), [2], 2),
        (JAVA, set(), [1], 1),
        (GO, set(), [3, 4], 1),
        (PYTHON_FRAMES, {0, 1}, [2, 3], 1),
        ("\n".join(PYTHON.splitlines()[1:3]), {0, 1}, [], 0),
        ("\n".join(GO.splitlines()[2::2]), set(), [1], 1),
        ("no stack\n\nat all", set(), [], 0),
    ],
    ids=[
        *("Python", "group", "Node.js", "Java", "Go"),
        *("redacted Python", "redacted runner", "redacted Go", "text"),
    ],
)
def test_only_the_runners_frames_are_dropped_and_the_applications_are_marked(
    stack: str, dropped: set[int], marked: list[int], of_libraries: int
) -> None:
    lines, found = stack.splitlines(keepends=True), [*parts(stack)]
    kept = (line for number, line in enumerate(lines) if number not in dropped)
    assert "".join(part.text for part in found) == "".join(kept)
    own = "".join(part.text for part in found if part.kind == "application")
    assert own == "".join(lines[number] for number in marked)
    assert sum(part.frames for part in found if part.kind == "library") == of_libraries


def test_a_stack_of_very_many_parts_stays_whole_in_a_bounded_number() -> None:
    stack = "Error\n    at f (/srv/a.js:1:1)\n" * 2000
    assert "".join(part.text for part in parts(stack)) == stack
    assert len([*parts(stack)]) == 201
