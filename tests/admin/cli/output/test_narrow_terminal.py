"""Real errors in 80 columns."""

from pathlib import Path

from psycopg.types.json import Jsonb

import rdq_runner
from tests.admin.cli.conftest import Rdq
from tests.admin.cli.output.test_terminal import lines
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal

MESSAGE = """Client error '410 Gone' for url 'https://hooks.acme.example/orders'
For more information check: https://developer.mozilla.org/en-US/docs/Web/HTTP/Status/410"""
STACK = f"""Traceback (most recent call last):
  File "{Path(rdq_runner.__file__).parent}/execution/threads.py", line 1, in run
    handler(task)
  File "/srv/shop.py", line 9, in notify
    response.raise_for_status()
httpx.HTTPStatusError: {MESSAGE}"""


def shown(database: str, *arguments: object) -> list[str]:
    with Terminal(database, *arguments, columns=80) as terminal:
        assert terminal.ended() == 0
    return lines(terminal.output)


def submit(db: Connection, error_class: str) -> object:
    error = {"type": "httpx.HTTPStatusError", "message": MESSAGE, "stack": STACK}
    query = "select rdq.submit('payments', 'notify_partner', 'x', lane => 'acme', error => %s)"
    [(task_id,)] = db.execute(query, [Jsonb({**error, "class": error_class})])
    return task_id


def test_the_error_of_a_row_stands_under_its_header(database: str, dead: Dead) -> None:
    dead.letters(error_type="KeyError", message="'currency'")
    dead.letters(error_type="httpx.HTTPStatusError", message=MESSAGE)
    _, header, _, _, long, goes_on, _, short, *_ = shown(database, "dlq", "list")
    assert header.index("error_type") == long.index("httpx") == short.index("KeyError")
    column = header.index("message")
    assert column == long.index("Client") == goes_on.index("'https") == short.index("'currency'")
    assert "'https://hooks.acme.example/orders'" in goes_on


def test_a_long_error_type_keeps_its_end_and_leaves_the_message_a_line(
    database: str, dead: Dead
) -> None:
    error_type = "org.springframework.web.client.HttpClientErrorException$Gone"
    dead.letters(error_type=error_type, message=MESSAGE)
    output = shown(database, "dlq", "list")
    assert any(line.endswith(".HttpClientErrorException$Gone") for line in output)
    assert any(line.startswith(f"  {MESSAGE.splitlines()[0]}") for line in output)


def test_a_line_break_in_a_message_is_a_space_in_a_table(rdq: Rdq, dead: Dead) -> None:
    dead.letters(message=MESSAGE)
    assert rdq("dlq", "list").stdout.endswith(MESSAGE.replace("\n", " ") + "\n")


def test_a_list_of_tasks_keeps_the_error(database: str, dead: Dead, db: Connection) -> None:
    submit(db, "TRANSIENT")
    output = shown(database, "task", "list", "payments", "PENDING")
    assert any("httpx.HTTPStatusError  Client error '410 Gone'" in line for line in output)


def test_a_dead_letter_is_shown_with_its_stack_and_without_bookkeeping(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    task_id = submit(db, "PERMANENT")
    fields, stack = rdq("dlq", "show", task_id).stdout.split("\n\n")
    assert not {"seq", "blocks"} & {line.split()[0] for line in fields.splitlines()}
    assert stack.startswith('Traceback (most recent call last):\n  File "/srv/shop.py", line 9')
    assert "\nseq " in rdq("dlq", "show", task_id, "--wide").stdout


def test_a_task_shows_the_limit_at_which_it_will_die(rdq: Rdq, dead: Dead, db: Connection) -> None:
    [(task_id,)] = db.execute("select rdq.submit('payments', 'charge', 'x')")
    db.execute("select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{payments}', 'test')")
    assert " 1 of 5 " in rdq("task", "list", "payments", "PENDING").stdout
    assert "1 of 5, the limit for AMBIGUOUS" in rdq("task", "show", task_id).stdout


def test_a_long_list_of_error_types_is_cut_between_names(database: str, dead: Dead) -> None:
    for error_type in ("KeyError", "httpx.HTTPStatusError", "rdq_runner.MalformedPayload"):
        dead.letters(error_type=error_type)
    with Terminal(database, "dlq", "groups", "--by", "lane", columns=80) as terminal:
        terminal.ended()
    assert "KeyError and 2 more" in terminal.output
