"""What rdq advises in each trouble comes true, and all who are asked agree.

Each row runs with and without `recover`, code versions and checkpoints. Somebody asks, and reads
the sentences. Then the trouble ends, time passes, and what was said is held against what happened.
With -s, it prints what was said.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import Any
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo
from psycopg.rows import dict_row

from proof.outages.clock import let_others_watch
from rdq_server.console.page import ACTION_COOKIE
from tests.acceptance.situations import troubles
from tests.acceptance.situations.shop import BUG, DAY, EXPIRED, HOUR, MINUTE, TIMEOUT, Order
from tests.acceptance.situations.troubles import MANY, NO_HANDLER, TroubledShop, Variant, fail
from tests.server.conftest import ADD_ACCESS
from tests.support import browsers
from tests.support.in_process import in_process
from tests.support.servers import Api, Site


@dataclass(frozen=True)
class Row:
    story: Callable[[TroubledShop], None]
    recovering: str
    """The codes of the advice with `recover`."""
    otherwise: str
    unversioned: str | None = None
    """The code in the place of `deploy`, if no runner has a version."""
    had_no_effect: bool = False
    """The partner has said that it did nothing."""

    def codes(self, variant: Variant) -> set[str]:
        codes = self.recovering if variant.recover else self.otherwise
        return {
            *(
                codes if variant.versions else codes.replace("deploy", self.unversioned or "")
            ).split()
        }


def told(story: Callable[..., None], *arguments: Any) -> Callable[[TroubledShop], None]:
    return lambda shop: story(shop, *arguments)


Refused = partial(Row, had_no_effect=True)
TABLE = {
    "an outage begins": Refused(told(fail, 503, MINUTE), "retrying", "retrying"),
    "an outage goes on": Row(told(fail, 502), "probing", "dead"),
    "calls time out": Row(told(fail, TIMEOUT, HOUR, MANY), "probing", "dead"),
    "an outage lasts for hours": Refused(troubles.hours_of_orders, "lasting", "lasting dead"),
    "an outage outlasts recovery": Row(troubles.outlasts_recovery, "dead", "dead"),
    "an outage has ended": Row(told(troubles.ends, 502), "sending", "over"),
    "an outage ends for all but one": Row(told(troubles.one_is_left, 502), "rest_probing", "dead"),
    "an outage hid a bad payload": Row(told(troubles.one_is_left, 400), "rest_fails", "dead"),
    "an outage turns into a 400": Row(told(troubles.turns_into, 400), "changed", "dead"),
    "a key has expired": Refused(told(fail, 401, HOUR, MANY), "denied", "denied dead"),
    "a key was replaced": Refused(told(troubles.ends, 401), "sending", "over"),
    "one card is declined": Refused(told(troubles.beside_successes, 402), "dead", "dead"),
    "a certificate has expired": Row(told(fail, EXPIRED), "certificate", "certificate"),
    "an address is wrong": Refused(told(fail, 405), "refused", "dead"),
    "payloads are rejected": Refused(told(fail, 400), "dead", "dead"),
    "a bug begins": Row(told(fail, BUG, MINUTE), "no_outage", "no_outage"),
    "a bug goes on": Row(told(fail, BUG), "no_outage", "dead"),
    "a deploy has a bug": Row(troubles.bad_deploy, "deploy", "deploy dead", "all_fail"),
    "all fail at once": Row(told(troubles.after_a_success, BUG), "all_fail", "all_fail dead"),
    "one payload gets a 500": Row(
        told(troubles.beside_successes, 500), "same_tasks", "same_tasks dead"
    ),
    "no worker has the handler": Row(told(fail, NO_HANDLER), "unroutable", "unroutable"),
    "snoozes are in vain": Row(troubles.snooze_past_the_deadline, "snoozed dead", "snoozed dead"),
    "recovery is stopped": Row(troubles.stop_recovery, "stopped", "dead"),
    "a pause during retries": Row(told(troubles.pause, MINUTE), "paused", "paused"),
    "a pause after them": Row(told(troubles.pause, HOUR), "paused", "dead"),
    "a redrive is paused": Row(troubles.pause_a_redrive, "run_waits", "dead"),
    "no runner during retries": Row(
        told(troubles.lose_the_runner, MINUTE), "no_worker", "no_worker"
    ),
    "no runner after them": Row(told(troubles.lose_the_runner, HOUR), "no_worker", "dead"),
    "no intake": Row(troubles.lose_the_intake, "no_intake", "dead"),
}
VARIANTS = [Variant(*choice) for choice in product((False, True), repeat=3)]

# What a reader takes the words to mean.
A_TRY_COMES = (
    r"next (try|attempt|probe)|(keeps|goes on) trying|rdq (re)?tries (again|each|the)|It retries"
    r"|delays keep doubling|spares the wait|takes over|(is|are being) sen(ding|t)|twice as long"
)
NO_TRY_COMES = r"only if you redrive|will not send|does not send them|has given it up"
RECOVERY_HELPS = r"[Rr]ecovery (then takes|has delivered|keeps|sends)|probe|delays keep doubling"
NO_DEPLOY = r"no deploy|without a deploy|same version"
A_DEPLOY_IS_SEEN = r"After a deploy|began with a deploy|Check th(e|at) deploy"
IS_OVER = r"probably over|probe has succeeded"
MUST_BE_MENDED = r"Check the (key|address|certificate|deploy)|Fix the c|denies access|are denied"
MAY_HAVE_HAPPENED = r"may have taken effect"
CONTRADICTIONS = (
    (IS_OVER, MUST_BE_MENDED),
    ("need not redrive", r"Redrive (it|them|what)"),
    ("Nothing holds it back", r"is paused|next attempt is due in"),
    (NO_DEPLOY, "began with a deploy"),
)


def says(meaning: str, text: str) -> str | None:
    """Return the sentence of a text that has a meaning."""
    found = re.search(rf"[^.]*({meaning})[^.]*", text)
    return found[0].strip() if found else None


class Answers:
    """What rdq says of the troubled orders, now."""

    def __init__(self, shop: TroubledShop) -> None:
        def rows(query: str, *arguments: object) -> list[dict[str, Any]]:
            with shop.db.cursor(row_factory=dict_row) as cursor:
                return cursor.execute(query, arguments).fetchall()

        self.calls = {order.number: order.calls for order in shop.undelivered}
        self.advice = rows(
            "select c.cause, a.* from rdq.causes() c, rdq.cause_advice(c.queue, c.fingerprints) a"
        )
        self.codes = {row["code"] for row in self.advice}
        self.needs_person = any(row["needs_person"] for row in self.advice)
        self.of_causes = " ".join(f"{row['action']} {row['reason']}" for row in self.advice)
        self.why = {
            number: rows("select * from rdq.why(%s)", shop.ids[number])
            for number in {min(self.calls), max(self.calls)}
        }
        self.of_tasks = {
            number: " ".join(f"{row['summary']} {row['advice']}" for row in reasons)
            for number, reasons in self.why.items()
        }
        self.findings = rows("select * from rdq.doctor() where subject = %s", shop.queue)
        self.of_doctor = " ".join(f"{row['finding']}. {row['advice']}." for row in self.findings)
        self.of_console = ""

    def texts(self) -> dict[str, str]:
        of_tasks = {f"why of order {number}": text for number, text in self.of_tasks.items()}
        others = {"causes": self.of_causes, "doctor": self.of_doctor, "console": self.of_console}
        return others | of_tasks

    def were_tried(self, shop: TroubledShop) -> list[Order]:
        return [o for o in shop.orders if o.calls > self.calls.get(o.number, o.calls)]


def unfounded(said: Answers, row: Row, shop: TroubledShop) -> Iterator[str]:
    """Yield what rdq has no evidence for, contradicts itself in, or keeps quiet about."""
    unknown = {
        RECOVERY_HELPS: not shop.variant.recover,
        f"{NO_DEPLOY}|{A_DEPLOY_IS_SEEN}": not shop.variant.versions,
        MAY_HAVE_HAPPENED: row.had_no_effect,
        "checkpoint": not shop.has_checkpoint,
    }
    for who, text in said.texts().items():
        for meaning, is_unfounded in unknown.items():
            if is_unfounded and (sentence := says(meaning, text)):
                yield f"{who} has no evidence for: {sentence}"
        for pair in CONTRADICTIONS:
            if all(sentences := [says(meaning, text) for meaning in pair]):
                yield f"{who} contradicts itself: {sentences}"
    for number, text in said.of_tasks.items():
        if says(NO_TRY_COMES, text) and (sentence := says(A_TRY_COMES, text)):
            yield f"why denies a try, and says: {sentence}"
        redrives = says(r"[Rr]edrive (it|the task)", text) and says("dead letter", text)
        if redrives and number in shop.has_checkpoint and not says("checkpoint", text):
            yield "why advises a redrive, and omits the checkpoint"


def disagreements(said: Answers) -> Iterator[str]:
    """Yield where why and the doctor differ from the advice for the cause."""
    for number, reasons in said.why.items():
        text = said.of_tasks[number]
        kinds = {r["detail"]["kind"] if r["code"] == "pattern" else r["code"] for r in reasons}
        for code in ("denied", "deploy", "same_tasks", "all_fail"):
            if code in kinds and code not in said.codes:
                yield f"only why says {code}"
        if "denied" in said.codes and "denied" not in kinds:
            yield "only causes says denied"
        if says(NO_TRY_COMES, text) and not said.needs_person:
            yield "why asks for a redrive, and causes for nobody"
        for one, other in ((text, said.of_causes), (said.of_causes, text)):
            if says(IS_OVER, one) and (sentence := says(MUST_BE_MENDED, other)):
                yield f"one says that it is over, and the other: {sentence}"
        if "no_worker" in said.codes and "no_runner" not in kinds:
            yield "only causes misses a worker"
    warns = any(finding["severity"] != "info" for finding in said.findings)
    if len(said.calls) >= MANY and said.codes & {"dead", "over"} and not warns:
        yield "dead letters need a person, and the doctor does not warn"
    # The doctor misses a worker only for a task that is due, and without a tick no probe is.
    is_due = any(reason["code"] == "ready" for reasons in said.why.values() for reason in reasons)
    if "no_worker" in said.codes and is_due and not (warns and says("no runner", said.of_doctor)):
        yield "causes misses a worker, and the doctor does not"
    if says(IS_OVER, said.of_causes) and (sentence := says(MUST_BE_MENDED, said.of_doctor)):
        yield f"causes says that it is over, and the doctor: {sentence}"


def broken_promises(said: Answers, shop: TroubledShop) -> Iterator[str]:
    """End the trouble, lift the holds, redrive nothing, and yield what did not come true."""
    if not said.needs_person and not says("needs a redrive", said.of_causes):
        shop.wait(HOUR, 15 * MINUTE)  # Then it must not matter that their attempts run out.
    shop.answers.clear()
    for statement in shop.undo:
        shop.ask(statement)
    shop.wait(20 * MINUTE, 10 * MINUTE)
    shop.wait(DAY, 12 * HOUR)
    tried = {order.number for order in said.were_tried(shop)}
    for who, text in said.texts().items():
        if not tried and (sentence := says(A_TRY_COMES, text)):
            yield f"no try came, though {who} said: {sentence}"
    for number, text in said.of_tasks.items():
        is_announced = says(A_TRY_COMES, text) or said.why[number][0]["next_attempt_at"]
        if is_announced and number not in tried:
            yield f"order {number} was not tried, though why announced it"
        if number in tried and (sentence := says(NO_TRY_COMES, text)):
            yield f"order {number} was tried, though why said: {sentence}"
    if shop.undelivered and not said.needs_person:
        yield f"nobody was needed, and {len(shop.undelivered)} orders stay undelivered"
    if not shop.undelivered and (sentence := says(NO_TRY_COMES, said.of_causes)):
        yield f"all were delivered, though causes said: {sentence}"
    for number in {order.number for order in shop.undelivered} & said.why.keys():
        if says("go on from its checkpoint", said.of_tasks[number]):
            shop.ask("select rdq.redrive(%(id)s)", id=shop.ids[number])
            saved = shop.ask("select checkpoint from rdq.checkpoint(%(id)s)", id=shop.ids[number])
            if saved != [(1,)]:
                yield f"the redrive of order {number} has lost its checkpoint"


class Screens:
    """The command line and the console, for which the shop's clock stands still."""

    def __init__(self, api: Api) -> None:
        self._site, self._browser = api.site, api.client()
        self._role = api.site.role("inspector")
        self._browser.cookies.set(*browsers.session(api.site, self._role))

    def omissions(self, said: Answers, shop: TroubledShop) -> Iterator[str]:
        """Yield what they leave out or change, and note the console's own words."""
        shop.db.execute("delete from rdq.access")
        for role, capability in ((self._site.login, "server"), (self._role, "inspector")):
            shop.db.execute(ADD_ACCESS, [role, capability, ["*"]])
        # As after an action, the console then counts anew.
        self._browser.cookies.set(ACTION_COOKIE, uuid4().hex)
        number, causes = min(said.why), {row["cause"] for row in said.advice}
        reasons = [row[part] for row in said.why[number] for part in ("summary", "advice")]
        actions = [row["action"] for row in said.advice]
        findings = [row["finding"] for row in said.findings]
        pages = [self._browser.get(f"/causes/{cause}?queue={shop.queue}").text for cause in causes]
        verdicts = " ".join(re.findall(r'(?s)id="verdict">(.*?)</dl>', " ".join(pages)))
        said.of_console = browsers.text_of(verdicts)
        screens = {
            "causes": (self._command("causes"), actions),
            "task why": (self._command("task", "why", shop.ids[number]), reasons),
            "doctor": (self._command("doctor"), findings),
            "/causes": (self._page("/causes"), actions[:1]),
            "/tasks": (self._page(f"/tasks/{shop.ids[number]}"), reasons),
            "/doctor": (self._page("/doctor"), findings),
        }
        for name, (shown, sentences) in screens.items():
            for sentence in sentences:
                if _bare(sentence) not in _bare(shown):
                    yield f"{name} omits: {sentence}"
        for shown in (screens["causes"][0], screens["/causes"][0], said.of_console):
            if ("needs a person" in shown.lower()) != said.needs_person:
                yield f"whether a person is needed differs in: {shown}"

    def _command(self, *words: Any) -> str:
        done = in_process(*words, RDQ_DSN=self._site.dsn)
        return done.stdout + done.stderr

    def _page(self, path: str) -> str:
        return browsers.words(self._browser.get(path))


def _bare(text: str) -> str:
    """Leave out the spaces, capitals and seconds that may differ between two screens."""
    return re.sub(r"\d+ ?s(econds?)?\b|\s", "", text).lower()


@pytest.fixture(scope="module")
def screens(databases, server_dsn, keep_sessions, tmp_path_factory) -> Iterator[Screens]:
    with databases.empty() as db:
        dsn = make_conninfo(server_dsn, dbname=db.info.dbname)
    let_others_watch(dsn)
    keep_sessions(dsn)
    site = Site(dsn, tmp_path_factory.mktemp("site"))
    with site.db, site.serve(env=browsers.ENVIRONMENT) as api:
        yield Screens(api)
        roles = ", ".join(site.roles)
        site.db.execute(f"drop owned by {roles}; drop role {roles}")


@pytest.mark.parametrize("variant", VARIANTS, ids=str)
@pytest.mark.parametrize("name", TABLE)
def test_the_advice_comes_true_and_all_agree(screens, session, name, variant):
    row, shop = TABLE[name], TroubledShop(*session, variant)
    row.story(shop)

    said = Answers(shop)
    # The screens only print, so each row shows them one variant.
    is_shown = variant == VARIANTS[[*TABLE].index(name) % len(VARIANTS)]
    faults = [*screens.omissions(said, shop)] if is_shown else []
    print("", *(f"{who}: {text}" for who, text in said.texts().items()), sep="\n")
    faults += [*unfounded(said, row, shop), *disagreements(said), *broken_promises(said, shop)]

    if said.codes != row.codes(variant):
        faults.append(f"the advice is {said.codes}")
    assert not faults, "\n".join(faults)


def test_each_code_of_the_advice_has_a_row(session):
    db, _ = session
    [(manual,)] = db.execute("select obj_description('rdq.cause_advice'::regproc)")
    worded = {code for (code,) in db.execute("select code from rdq._advice_in_words(null)")}
    staged = {code for row in TABLE.values() for v in VARIANTS for code in row.codes(v)}
    assert staged == worded == {*re.findall(r"^\| `(\w+)` \| (?:true|false)", manual, re.M)}
