"""What the console calls an export can be imported again, or the console says why there is none."""

import json
import re
from html import unescape

import httpx
import pytest
from click.testing import CliRunner, Result

from rdq_admin.cli import main
from tests.support.browsers import visitor, words
from tests.support.letters import letter
from tests.support.servers import Api, Site


def exported(client: httpx.Client, address: str) -> httpx.Response:
    [link] = re.findall(r'href="([^"]+)">Export', client.get(address).text)
    return client.get(unescape(link))


def imported(site: Site, file: bytes) -> Result:
    return CliRunner().invoke(main, ["dlq", "import", "-", "--dsn", site.dsn], input=file)


def test_an_export_brings_back_what_was_purged(console: Api, site: Site) -> None:
    ada, queue = visitor(console, "operator"), site.queue()
    task, archived = (letter(site, queue, b"\0\xff\r\n", "image/png") for _ in "12")
    letter(site, queue, type="Other")
    site.value("select rdq.archive(%s)", archived)
    cause = site.value(
        "select fingerprint from rdq.archived_letters(%s)", f'{{"queue": "{queue}"}}'
    )
    for address, wanted in (
        (f"/causes/{cause}?queue={queue}", task),
        (f"/dead-letters?queue={queue}&error_type=KeyError", task),
        (f"/runs/purge/new?queue={queue}&task_ids={task}", task),
        (f"/archive?queue={queue}", archived),
    ):
        before, file = site.value("select rdq.envelope(%s)", wanted), exported(ada, address)
        site.value("select rdq.purge(%s)", wanted)
        assert imported(site, file.content).stdout == "1 task imported, 0 already known\n"
        assert site.value("select rdq.envelope(%s)", wanted) == before
    assert ada.get(f"/dead-letters/export.jsonl?queue={queue}&lane=nobody").status_code == 404


def test_a_role_that_sees_only_a_part_gets_no_file(console: Api, site: Site) -> None:
    letter(site, queue := site.queue(redact=["$.order"]))
    for client in (visitor(console, "viewer"), visitor(console, "operator")):
        said = words(client.get(f"/dead-letters?queue={queue}"))
        assert "You cannot export them" in said
        assert "A list without payloads" in said
        refused = client.get(f"/dead-letters/export.jsonl?queue={queue}")
        assert refused.status_code == 403
        assert "could not be imported again" in words(refused)


def test_an_export_that_ends_half_way_fails_and_so_does_its_import(
    console: Api, site: Site
) -> None:
    redacted, queue = site.queue(redact=["$.order"]), site.queue()
    letter(site, redacted)
    letter(site, queue, json.dumps({"text": "x" * 900_000}).encode(), count=4)  # the first page
    file, address = bytearray(), "/dead-letters/export.jsonl"
    ines = visitor(console, "inspector", queues=[redacted, queue])
    with ines.stream("GET", address) as answer, pytest.raises(httpx.RemoteProtocolError):
        any(map(file.extend, answer.iter_bytes()))
    done = imported(site, bytes(file))
    assert done.exit_code == 1
    assert "line 5: This export is incomplete: your role may not see all" in done.stderr
