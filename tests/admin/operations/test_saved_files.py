"""Files as other systems save them give the result of a clean file, or a message with the cause."""

import io
import zipfile

import pytest

from rdq_admin.operations.parsing import files
from rdq_admin.operations.parsing.payloads import MOST_LEVELS
from tests.support.browsers import ENVIRONMENT, visitor

MARKED = ("utf-8", "utf-16-le", "utf-16-be")
UNMARKED = {"cp1252": "line 2 is not UTF-8", "utf-16-le": "UTF-16 without a byte order mark"}
PAYLOAD = '{\n"name": "Zoë"}'
TOML = "[queues.q]\n# Zoë\n\nmax_attempts = 3\n"
NDJSON = {"Content-Type": "application/x-ndjson"}
AS_JSON = ("--content-type", "application/json")


def nested(levels):
    return "[" * levels + "]" * levels


def payload(db, task):
    return db.execute("select payload from rdq.payload(%s)", [task]).fetchone()[0]


def workbook():
    with zipfile.ZipFile(saved := io.BytesIO(), "w") as archive:
        archive.writestr("xl/workbook.xml", "<workbook/>")
    return saved.getvalue()


def test_every_kind_of_file_reads_as_a_clean_one_or_its_fault_is_named(rdq, db, dead, tmp_path):
    [task], file = dead.letters(payload='"Zoë Berg"', message="Zoë"), tmp_path / "saved"
    listed = f"task_id;name\n{task};Zoë\n"
    for command, clean, result, read, refused in (
        (f"apply --dry-run --config {file}", TOML, "max_attempts = 3", 3, 1),
        ("dlq purge --dry-run --json --ids-from -", listed, '"matched": 1', 3, 2),
        ("dlq import -", rdq("dlq", "export").stdout, "1 already known", 0, 1),
        ("erase --dry-run -", "Zoë Berg\nnobody\n", "term 1: 1 task", 3, 2),
        ("submit payments h", PAYLOAD, "", 0, 1),
    ):
        windows = "\ufeff" + clean.replace("\n", "\r\n") + "\r\n"
        for saved in (clean.encode(), *map(windows.encode, MARKED)):
            file.write_bytes(saved)
            assert result in rdq(*command.split(), stdin=saved, exits=read).output
        for saved in (*map(clean.encode, (*UNMARKED, "utf-32")), workbook()):
            file.write_bytes(saved)
            assert "save it as UTF-8" in rdq(*command.split(), stdin=saved, exits=refused).output
    names = "select payload ->> 'name' from rdq.payloads where task_id <> %s"
    assert db.execute(names, [task]).fetchall() == [("Zoë",)] * (1 + len(MARKED))


def test_configuration_files_may_be_joined(rdq, tmp_path):
    (file := tmp_path / "rdq.toml").write_text(f"\ufeff{TOML}\ufeff[queues.joined]", "utf-8")
    assert "joined" in rdq("apply", "--config", file).output


def test_a_deep_or_huge_configuration_file_is_refused(rdq, tmp_path):
    file = tmp_path / "rdq.toml"
    for deep in (f"ladder = {nested(1500)}", f"ladder = {nested(40)}", "a." * 900 + "a = 1"):
        file.write_text(f"[queues.q]\n{deep}")
        assert "more than 32 levels" in rdq("apply", "--config", file, exits=1).output
    with file.open("wb") as sparse:
        sparse.truncate(1_500_000_000)
    assert "larger than 16 MiB" in rdq("apply", "--config", file, exits=1).output


@pytest.mark.parametrize("kind", ["application/json", "text/plain; charset=utf-8", "text/csv"])
def test_a_payload_of_text_is_stored_as_utf8_or_refused(rdq, db, dead, kind):
    options = ("--payload-file", "-", "--content-type", kind)
    for encoding in MARKED:
        [task] = dead.letters()
        rdq("dlq", "redrive", task, *options, stdin=f"\ufeff{PAYLOAD}".encode(encoding))
        assert payload(db, task) == PAYLOAD.encode()
    [task] = dead.letters()
    for encoding, cause in UNMARKED.items():
        saved = PAYLOAD.encode(encoding)
        assert cause in rdq("dlq", "redrive", task, *options, stdin=saved, exits=1).output


@pytest.mark.parametrize("kind", ["application/octet-stream", "text/plain; charset=utf-16"])
def test_a_payload_of_another_type_keeps_its_bytes(rdq, db, dead, kind):
    [task], saved = dead.letters(), PAYLOAD.encode("utf-16")
    rdq("dlq", "redrive", task, "--payload-file", "-", "--content-type", kind, stdin=saved)
    assert payload(db, task) == saved


def test_json_that_others_could_not_read_is_refused(rdq, db, dead):
    [task] = dead.letters()
    for text, cause in {
        '{"a": NaN}': "no NaN",
        "[-Infinity]": "no -Inf",
        nested(1500): "levels",
    }.items():
        assert cause in rdq("dlq", "redrive", task, "--payload", text, *AS_JSON, exits=1).output
        assert cause in rdq("dlq", "redrive", task, "--patch", text, exits=2).output
    rdq("dlq", "redrive", task, "--payload", nested(MOST_LEVELS), *AS_JSON)
    assert payload(db, task) == nested(MOST_LEVELS).encode()


def test_a_patch_may_have_a_byte_order_mark(rdq, db, dead):
    [task] = dead.letters()
    rdq("dlq", "redrive", task, "--patch", '\ufeff{"order": 43}\r\n')
    assert payload(db, task) == b'{"order": 43}'


def test_a_huge_payload_file_is_refused(rdq, dead, tmp_path):
    [task], file = dead.letters(), tmp_path / "huge"
    with file.open("wb") as sparse:
        sparse.truncate(1_500_000_000)
    assert (
        "larger than 256 MiB" in rdq("dlq", "redrive", task, "--payload-file", file, exits=1).output
    )


def test_a_pipe_is_read_only_up_to_the_limit():
    class Pipe(io.BytesIO):
        def seekable(self):
            return False

    assert files.read(Pipe(b"1234"), 4) == b"1234"
    with pytest.raises(ValueError, match="larger"):
        files.read(pipe := Pipe(b"123456789"), 4)
    assert pipe.tell() == 5


def test_what_an_editor_changes_unasked_is_undone(rdq, db, dead, tmp_path, monkeypatch):
    saved = tmp_path / "saved"
    monkeypatch.setenv("VISUAL", f"cp {saved}")
    for encoding in MARKED:
        [task] = dead.letters(payload=PAYLOAD)
        windows = f"\ufeff{PAYLOAD}\n".replace("\n", "\r\n")
        saved.write_bytes(windows.encode(encoding))
        assert "no difference" in rdq("dlq", "edit", task, "--yes", exits=4).output
        saved.write_bytes(windows.replace("Zoë", "Chloë").encode(encoding))
        rdq("dlq", "edit", task, "--yes")
        assert payload(db, task) == PAYLOAD.replace("Zoë", "Chloë").encode()


def test_a_request_may_have_a_byte_order_mark_and_blank_lines(site, api):
    queue, client = site.queue(max_payload_bytes=10), api.client("admin")
    path, task = f"/v1/queues/{queue}/tasks", '{"handler": "h", "payload": "Zoë"}'
    for encoding in MARKED:
        batch = f"\ufeff\r\n{task}\r\n \r\n{task}\r\n\r\n".encode(encoding)
        assert len(client.post(path, content=batch, headers=NDJSON).text.splitlines()) == 2
        kind = {"Content-Type": "application/json"}
        assert client.post(path, content=f"\ufeff{task}".encode(encoding), headers=kind).is_success
        reason = '\ufeff{"reason": "Zoë"}'.encode(encoding)
        assert client.post(f"/v1/queues/{queue}/pause", content=reason, headers=kind).is_success
    stored = "select array_agg(payload) from rdq.task where queue = %s"
    assert site.value(stored, queue) == ["Zoë".encode()] * 3 * len(MARKED)
    too_long = f"{task}\n\n{task.replace('Zoë', 'Zoë' * 9)}"
    assert client.post(path, content=too_long, headers=NDJSON).json()["index"] == 2
    assert "no task" in client.post(path, content=b"\n\n", headers=NDJSON).json()["detail"]
    joined = client.post(path, content=f"\ufeff{task}\r\n" * 2, headers=NDJSON)
    assert (joined.status_code, len(joined.text.splitlines())) == (201, 2)


def deep_letter(db, queue):
    """A dead letter with a payload and a detail that an earlier version may have stored."""
    submit = (
        """select rdq.submit(%s, 'h', %s::jsonb, error => '{"type": "E", "class": "PERMANENT"}')"""
    )
    [(task,)] = db.execute(submit, [queue, nested(1500)])
    db.execute("update rdq.attempt set detail = %s::jsonb where task_id = %s", [nested(1500), task])
    return task


def test_commands_show_a_task_that_is_deeply_nested(rdq, db, dead):
    task = deep_letter(db, "payments")
    for command in ("dlq show", "dlq history", "task show", "task why", "task search"):
        for form in ("--wide", "--json", "--jsonl"):
            rdq(*command.split(), task, form)
    rdq("dlq", "redrive", task, "--payload", "{}")
    rdq("audit", "--json")


def test_the_server_shows_a_task_that_is_deeply_nested(site):
    task = deep_letter(site.db, site.queue())
    with site.serve(env=ENVIRONMENT) as api:
        person, client = visitor(api, "admin"), api.client("admin")
        for rest in ("", "/edit", "/compare?old=1&new=1"):
            assert person.get(f"/tasks/{task}{rest}").status_code == 200
        for rest in ("", "/history", "/payload"):
            assert client.get(f"/v1/tasks/{task}{rest}").status_code == 200
