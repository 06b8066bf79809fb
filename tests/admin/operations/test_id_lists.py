"""A list of ids is read whole from what programs print, or is refused with its line."""

import io
from uuid import UUID

import pytest

from rdq_admin.operations.parsing.id_lists import read_ids
from tests.support.documents import paste

A, B, OTHER = (f"01980000-0000-7000-8000-00000000000{digit}" for digit in "abc")
ROWS = f"""
    select * from (
      values ('{OTHER}', '{A}', E'no "order", sorry;\\n\\nsee {OTHER}'), (null, '{B}', 'é')
    ) t (redrive_id, task_id, message)
    """


def read(text: str) -> list[str]:
    return [str(found) for found in read_ids(io.BytesIO(text.encode()))]


def psql(database: str, *settings: str) -> str:
    commands = "".join(f"\\pset {setting}\n" for setting in settings)
    return paste(database, f"\\set QUIET on\n{commands}{ROWS};")


def test_each_format_of_psql_gives_the_column_task_id(database):
    for settings in (
        *([one] for one in ("border 1", "border 2", "linestyle unicode", "format csv")),
        *(["x", other] for other in ("border 1", "border 2", "tuples_only", "format unaligned")),
    ):
        assert read(psql(database, *settings)) == [A, B], settings
    with pytest.raises(ValueError, match="line 1 has several ids"):
        read(psql(database, "tuples_only"))


def test_each_format_of_dlq_list_and_export_gives_its_tasks(rdq, dead):
    letters = {UUID(str(task_id)) for task_id in dead.letters(3)}
    for command in ("list", "list --wide", "list --json", "list --jsonl", "export"):
        printed = rdq("dlq", *command.split(), "--queue", "payments").stdout
        assert sorted(map(UUID, read(printed))) == sorted(letters), command


@pytest.mark.parametrize(
    "text",
    [
        f"{A.upper()}\r\n{{{B}}}",
        f'"{A}",\n"{B}"\n',
        f"1001;{A}\n1002;{B}\n;\n",
        f'message,task_id\n"refused,\ntwice",{A}\n,{B}',
        f"Failed orders\n\nOrder\tTask ID\n{OTHER}\t{A}\n\t{B}\n",
        f"id,task_id\n{OTHER},{A}\n\ufeffid,task_id\n2,{B}\n",
        f"| task_id | lane |\n|---|:-:|\n| {A} | a |\n| {B} | b |",
        f"task_id  queue\n    message\n────\n{A}  q\n    {OTHER}\n{B}  q\nuse --wide to also see x",
        f'["{A}", "{B}"]',
        f'task_id,message\n{A},"refused\nid  {OTHER}\n"\n{B},',
        f'{{"taskId": "{A}", "payload": {{"task_id": "{OTHER}"}}}}\n{{\n"id": "{B}"\n}}',
    ],
)
def test_a_saved_list_gives_its_ids(text):
    assert read(text) == [A, B]


@pytest.mark.parametrize("text", ["", "[]", " task_id | queue\n---+---\n(0 rows)\n"])
def test_a_list_may_be_empty(text):
    assert read(text) == []


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"{A},{OTHER}\n", "line 1 has several ids"),
        (f"{A} {B}\n", "line 1 has no whole task id"),
        (f"task_id  {A}\nqueue    q\n{B}\n", "line 3 has an id without the name"),
        (f"{A},\n,{OTHER}\n", "line 2 has its id in another column"),
        (f"redrive_id\n{OTHER}\n", "line 1 .* a heading with a column task_id"),
        (f"id,task\n{OTHER},{A}\n", "line 1 .* a heading with a column task_id"),
        (f"{A[:30]}\n{B}\n", "line 1 has no whole task id"),
        (f"task_id,redrive_id\n{A},\n,{OTHER}\n", "line 3 has no whole task id"),
        (f"task_id,task_id\n{A},{B}\n", "line 2 has task_id twice"),
        (f"task_id | {A}\ntask_id | {B}\n", "line 2 has task_id twice"),
        (f"task_id,note\n{A},x,{B}\n", "line 2 has an id in a column that has no heading"),
        (f"note,order,task_id\na,b,{OTHER},{A}\n", "line 2 has 4 columns"),
        (f'task_id\tnote\n{A}\t"a\n{B}\tb"\n', "line 2 opens a quote"),
        (f'{{"task_id": "{A}"}}\n{{"task_id": "{B[:9]}', "line 2 is not JSON"),
        (f'[{{"redrive_id": "{OTHER}"}}]', "item 1 has no member task_id"),
        (f'[{{"task_id": "{A}"}}, {{"task_id": null}}]', "item 2 has no whole task id"),
        ("[" * 100_000, "nested too deeply"),
    ],
    ids=lambda value: value[:30],
)
def test_what_is_ambiguous_or_damaged_is_refused(text, cause):
    with pytest.raises(ValueError, match=cause):
        read(text)
