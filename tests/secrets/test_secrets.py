"""An error is as secret as its payload: a planted value is found only where its reader may see it.

`world` plants the `marks`, and `readers` calls every public name as each capability. A new name
joins by itself. If it cannot be called, teach `arguments` its parameter.
"""

import base64
import json
import re
from collections import defaultdict
from contextlib import ExitStack

import psycopg
import pytest

from tests.secrets import arguments, marks, readers
from tests.secrets.failures import scrape
from tests.secrets.marks import HIDDEN, NEIGHBOUR, OPEN, OUTSIDE, STRANGER, found, leaks, of_payload
from tests.secrets.readers import DENIED, DONE, FAILED
from tests.secrets.world import World
from tests.support import stubs
from tests.support.browsers import ENVIRONMENT
from tests.support.runners import RunnerProcess
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

# Every role has both queues, so lists show both. This is the queue that its arguments name.
TOURS = [
    *((reader, HIDDEN) for reader in (*marks.CAPABILITIES, NEIGHBOUR) if reader != "viewer"),
    *((reader, OPEN) for reader in ("viewer", "operator")),
]
ONLY_FOR_THE_OWNER = {"reset"}


@pytest.fixture(scope="module")
def world(site, tmp_path_factory):
    return World(site, tmp_path_factory)


@pytest.fixture(scope="module")
def api(site):
    with (
        site.serve(*stubs.LISTEN, env=ENVIRONMENT) as running,
        stubs.connect(running) as running.channel,
    ):
        yield running


@pytest.fixture
def read(world):
    """Return the rows of a query as a reader, in one text."""
    with ExitStack() as stack:
        sessions = {
            reader: stack.enter_context(psycopg.connect(world.dsn_of(role), autocommit=True))
            for reader, role in world.roles.items()
        }
        yield lambda reader, query, *values: str(sessions[reader].execute(query, values).fetchall())


def tour(call, reader, things):
    """Yield the outcome and the text of each variant of a call that could hold a leak."""
    # An operator can do all that an inspector can, and takes the whole tour.
    is_brief = reader == "inspector" or reader in marks.MARKS[f"{things.queue}.card"].readers
    for given in arguments.variants(call, things):
        outcome, text = call.send(reader, things, given)
        yield outcome, text
        if outcome == DENIED or (outcome == DONE and is_brief):
            return


@pytest.mark.parametrize(
    "hide",
    [
        lambda text: base64.encodebytes(b"x" * 50 + text.encode()).decode(),
        lambda text: "\\x" + text.encode().hex(),
        "\u200b".join,
        "<wbr>".join,
        lambda text: text[:-1] + "...",
    ],
)
def test_a_mark_is_found_in_any_notation(hide):
    for name, mark in marks.MARKS.items():
        assert found(hide(f"{mark.value}  ")).keys() == {name}


def test_each_worker_and_each_library_has_stored_an_error_that_quotes_the_payload(world):
    errors = """
        select {}, string_agg(concat(a.message, ' ', a.detail), ' ')
        from rdq.attempt a join rdq.task t on t.id = a.task_id
        where a.queue = %s and t.id in (select task_id from reported) group by 1"""

    def silent(group):
        rows = world.site.db.execute(errors.format(group), [HIDDEN])
        return {name for name, text in rows if not found(text).keys() & of_payload(HIDDEN)}

    assert (silent("a.runner"), silent("t.handler")) == (set(), {"absent-receiver"})


def test_the_fingerprints_are_those_of_the_failures_as_they_were_sent(world):
    compared = world.site.db.execute(
        """
        select r.failure::text, coalesce(d.fingerprint, rdq._cause_of(t.handler, a, null)),
          rdq._single_fingerprint(t.handler, f.type, f.message, f.stack, f.cause)
        from reported r
        cross join jsonb_to_record(r.failure) f (type text, message text, stack text, cause text)
        join rdq.task t on t.id = r.task_id
        join rdq.attempt a on a.task_id = t.id and a.attempt_no = 1
        left join rdq.dead d on d.task_id = t.id
        """
    ).fetchall()
    assert [failure for failure, stored, expected in compared if stored != expected] == []
    assert found(str(compared)).keys() >= {"password", "key", "link", *of_payload(HIDDEN)}


def test_no_table_has_the_password_or_the_query_of_a_url_that_has_failed(world):
    tables = "select array_agg(tablename::text) from pg_tables where schemaname = 'rdq'"
    for table in world.site.value(tables):
        stored = found(str(world.site.value(f"select array_agg(t::text) from rdq.{table} t")))
        secrets = {"password", "key", "link"} if table == "attempt" else {"password", "key"}
        assert {name: stored[name] for name in secrets & stored.keys()} == {}, table


def test_an_operator_without_redact_has_the_whole_message_stack_and_answer(world, read):
    history = """
        select h.{} from rdq.tasks t, rdq.history(t.task_id) h
        where t.queue = %s and t.handler = %s order by t.task_id, h.attempt_no"""
    for column, handler in (
        *(("message", each) for each in ("not-null", "sqlalchemy", "pydantic", "httpx")),
        ("stack", "sqlalchemy"),
        ("detail", "receiver"),
    ):
        query = history.format(column)
        shown = read("operator", query, OPEN, handler)
        assert shown == str(world.site.db.execute(query, [OPEN, handler]).fetchall())
        assert found(shown).keys() >= of_payload(OPEN), (column, handler)


def test_no_search_or_filter_tells_a_right_guess_from_a_wrong_one(world):
    def answer(call, reader, things, term):
        given = arguments.variants(call, things)[0]
        guess = (
            {"term": term} if "term" in given else {"filter": given["filter"] | {"message": term}}
        )
        outcome, text = call.send(reader, things, given | guess)
        return outcome, re.sub(r"\d{4}-\d\d-\d\d[ T][\d:.+]+", "", text.replace(term, ""))

    telling = defaultdict(set)
    with ExitStack() as stack:
        for call in readers.sql(world, None, stack):
            if call.writes or call.parameters.keys().isdisjoint(("term", "filter")):
                continue
            for reader, queue in ("viewer", OPEN), ("operator", OPEN), ("operator", HIDDEN):
                things = world.things[queue]
                wrong = answer(call, reader, things, "no-such-value")
                for value in marks.PAYLOADS[queue].values():
                    if answer(call, reader, things, value) != wrong:
                        telling[reader, queue].add(call.name)
    assert telling.pop(("operator", OPEN)) >= {"search", "dlq_list", "retry_list", "preview_run"}
    assert telling == {}


def test_no_event_has_a_value_but_that_of_on_dead_without_redact(world):
    stored = "select array_agg(convert_from(payload, 'UTF8')) from rdq.task where queue = 'alerts'"
    kinds, wrong = set(), []
    for text in world.site.value(stored):
        kinds.add((event := json.loads(text))["kind"])
        is_whole = event["kind"] == "dead" and event["queue"].startswith(OPEN)
        wrong += leaks("inspector" if is_whole else OUTSIDE, found(text))
    assert not wrong, "\n".join(wrong)
    assert kinds >= {"dead", "new_cause", "redrive_halted"}


def test_a_stranger_hears_no_value_and_no_lane(world):
    assert {channel for channel, _ in world.heard} >= {"rdq_dead", "rdq_redrive", "rdq_lane"}
    assert leaks(STRANGER, found(str(world.heard))) == []


def test_no_log_metric_span_or_event_for_sentry_has_a_value(world, tmp_path):
    dsn = world.dsn_of(world.roles["admin"])
    with RunnerProcess(dsn, tmp_path, "--metrics-port", "0", exporter=True) as exporter:
        port = exporter.line("metrics are served")["port"]
        metrics = wait_until(lambda: 'queue="open"' in (text := scrape(port)) and text)
    printed = world.printed | {"exporter": exporter.output + metrics}
    for sign in "rdq.dead_reason", "messaging.system", "HTTP Request", "Retrying":
        assert sign in printed["runner"]
    wrong = [
        f"{name}: {leak}" for name, text in printed.items() for leak in leaks(OUTSIDE, found(text))
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("face", readers.FACES)
@pytest.mark.parametrize("writes", [False, True], ids=["looks", "acts"])
def test_each_name_shows_a_value_only_to_those_who_may_see_it(writes, face, world, api):
    wrong, seen = [], defaultdict(set)
    with ExitStack() as stack:
        for call in [each for each in face(world, api, stack) if each.writes == writes]:
            has_worked = call.name in ONLY_FOR_THE_OWNER
            for reader, queue in TOURS:
                answers = dict.fromkeys(tour(call, reader, things := world.things[queue]))
                outcomes = {outcome for outcome, _ in answers}
                places = found("\n".join(text for _, text in answers))
                seen[reader] |= places.keys()
                wrong += [f"{call.name}: {leak}" for leak in leaks(reader, places)]
                # To the neighbour, what it may not change does not exist.
                if outcomes == {FAILED} and reader != NEIGHBOUR:
                    wrong.append(
                        f"{call.name} fails for {reader} in {queue}: {min(answers)[1]!r:.500}"
                    )
                has_worked |= DONE in outcomes
                if writes and DONE in outcomes and face is not readers.sql:
                    things.clear()
            if not has_worked:
                wrong.append(f"{call.name} works for nobody")
    wrong += leaks(OUTSIDE, found(api.log + api.client().get("/metrics").text))
    assert not wrong, "\n".join(wrong)
    # So the same reading would have found a leak.
    assert writes or seen["operator"] >= of_payload(OPEN)
    assert writes or seen["admin"] >= of_payload(HIDDEN)
