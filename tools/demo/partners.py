"""Five partners and four causes of failure, on the default settings of a queue."""

import json
import subprocess
import time
from contextlib import ExitStack
from typing import Final

import httpx

from tools.demo import screen
from tools.demo.service import Receiver
from tools.demo.stage import Stage, check

ORDERS: Final = 12
# The partner that each cause hits, and a part of its message.
CAUSES: Final = {
    "globex": "410 Gone",
    "initech": "422 Unprocessable",
    "umbrella": "Connection refused",
    "hooli": "address",
}
DOOMED: Final = ("globex", "initech", "hooli")


def play(stage: Stage) -> None:
    """Tell the story.

    :raises NotAsTold: something did not come true.
    """
    with ExitStack() as life:
        partners = {
            "acme": Receiver(),
            "globex": Receiver(lambda _: 410),
            "initech": Receiver(lambda body: 204 if b"currency" in body else 422),
            "umbrella": Receiver(),
            "hooli": Receiver(),
        }
        chat = Receiver()
        for receiver in (*partners.values(), chat):
            life.enter_context(receiver)
            if receiver is not partners["umbrella"]:
                receiver.start()
        stage.variables |= {
            "PARTNER_URLS": json.dumps({name: each.url for name, each in partners.items()}),
            "CHAT_WEBHOOK_URL": chat.url,
            "RDQ_ALLOW_DESTINATIONS": "127.0.0.1",
        }
        console = _start_console(stage, life)
        causes = _fail(stage, console)
        _die(stage, chat)
        redrive = _halt(stage, causes["hooli"], chat)
        _repair(stage, causes, redrive, partners["umbrella"])
        _put_aside(stage, causes["globex"])


def _fail(stage: Stage, console: str) -> dict[str, str]:
    """Return the fingerprint of each partner's failures."""
    screen.heading("1. Four causes, seen before anything has died")
    screen.say(
        "A shop posts orders to five partners with httpx. Each partner is a lane. The queue has"
        " default settings, except that it tells a chat of events."
    )
    stage.run("select rdq.create_queue('alerts')")
    stage.run("select rdq.set_endpoint('alerts', 'chat', 'env:CHAT_WEBHOOK_URL')")
    target = {"queue": "alerts", "handler": "chat", "console_url": console}
    stage.run(f"select rdq.create_queue('webhooks',\n  '{json.dumps({'on_event': target})}')")
    stage.run(
        "select count(rdq.submit('webhooks', 'notify', lane => partner, payload =>\n"
        "  jsonb_build_object('id', id) || case partner\n"
        """    when 'hooli' then '{}'::jsonb else '{"address": {"city": "Oslo"}}' end))\n"""
        f"from generate_series(1001, {1000 + ORDERS}) id,\n"
        "  unnest('{acme, globex, initech, umbrella, hooli}'::text[]) partner"
    )
    stage.start_runner("shop-1", "webhooks", "alerts", release=1, module="webhooks")
    retrying = "select coalesce(sum(count), 0) from rdq.retry_groups()"
    stage.wait_until("each order was tried", lambda: stage.ask(retrying) == len(CAUSES) * ORDERS)
    stage.command("retries")
    groups = stage.session.execute(
        "select fingerprint, lanes, sample_message from rdq.retry_groups()"
    )
    causes = {}
    for fingerprint, lanes, message in groups:
        [lane] = [each["lane"] for each in lanes]
        check(f"why {lane} fails", CAUSES[lane] in message, True)
        causes[lane] = fingerprint
    check("the partners that fail", sorted(causes), sorted(CAUSES))
    screen.say("The console's overview shows the same, for as long as the demo runs:")
    screen.show(console)
    page = httpx.get(console, trust_env=False, timeout=30).text
    missing = [word for cause in CAUSES.items() for word in cause if word not in page]
    check("what the overview lacks", missing, [])
    waited = stage.ask("select extract(epoch from now() - min(finished_at)) from rdq.attempt")
    check("all that within a minute of the first failure", waited < 60, True)
    return causes


def _die(stage: Stage, chat: Receiver) -> None:
    screen.heading("2. One message for each cause that kills")
    screen.say(
        "Left alone, the orders of three partners would die of their fifth attempt, in a quarter"
        " of an hour. The demo ends each backoff instead. A refused connection gets more attempts."
    )
    hurry = "select rdq.retry_now_batch(jsonb_build_object('lane', l)) from unnest(%s::text[]) l"

    def have_died() -> bool:
        stage.session.execute(hurry, [list(DOOMED)])
        return bool(stage.ask("select count(*) from rdq.dead") == len(DOOMED) * ORDERS)

    stage.wait_until("they have died", have_died)
    _read_chat(stage, chat, ["new_cause"] * len(DOOMED))
    lanes = [json.loads(body)["lane"] for body in chat.received]
    check("the partners that the chat names", sorted(lanes), sorted(DOOMED))
    stage.command("dlq groups")


def _halt(stage: Stage, bug: str, chat: Receiver) -> str:
    """Return the id of the redrive that has halted."""
    screen.heading("3. A canary of the unfixed bug")
    begin = time.monotonic()
    stage.command(f"dlq redrive --fingerprint {bug} --canary 3 --fail-fast --watch --yes", 6)
    screen.note(f"that took {time.monotonic() - begin:.0f} s")
    check("the redrive", stage.ask("select state || ' ' || sent from rdq.redrives"), "HALTED 3")
    _read_chat(stage, chat, ["new_cause"] * len(DOOMED) + ["redrive_halted"], skip=len(DOOMED))
    return str(stage.ask("select redrive_id from rdq.redrives"))


def _repair(stage: Stage, causes: dict[str, str], redrive: str, umbrella: Receiver) -> None:
    screen.heading("4. The fix, retry now, and a redrive")
    screen.say("Release 2 fixes the bug and sends what initech demands, and umbrella is up again.")
    stage.stop_runner(stage.runners["shop-1"])
    stage.start_runner("shop-2", "webhooks", "alerts", release=2, module="webhooks")
    umbrella.start()
    # A slow machine may have reached the end of their first backoff by now.
    if stage.ask("""select count(*) from rdq.retry_groups('{"lane": "umbrella"}')"""):
        stage.command(f"retry-now --fingerprint {causes['umbrella']} --per-second 20 --yes")
    stage.command(f"redrive resume {redrive} --yes")
    stage.command(f"dlq redrive --fingerprint {causes['initech']} --watch --yes")
    left = "select array_agg(distinct lane) from rdq.tasks where status <> 'SUCCEEDED'"
    stage.wait_until("only the orders of globex are left", lambda: stage.ask(left) == ["globex"])


def _put_aside(stage: Stage, gone: str) -> None:
    screen.heading("5. Put aside, not gone")
    screen.say("globex has closed its endpoint. Its orders leave the counts, and can come back.")
    whole = "select jsonb_agg(rdq.envelope(task_id) order by task_id) from rdq.dead"
    before = stage.ask(whole)
    stage.command(f"dlq archive --fingerprint {gone} --reason closed --yes")
    check("dead letters", stage.ask("select sum(dead) from rdq.queue_stats"), 0)
    stage.command(f"dlq restore --fingerprint {gone} --yes")
    check("the restored tasks", (stage.ask(whole), len(before)), (before, ORDERS))
    screen.say("They are back as they were, with their payloads and every attempt.")


def _read_chat(stage: Stage, chat: Receiver, kinds: list[str], skip: int = 0) -> None:
    told = "select count(*) from rdq.tasks where queue = 'alerts' and status = 'SUCCEEDED'"
    stage.wait_until("the chat was told", lambda: stage.ask(told) >= len(kinds))
    events = [json.loads(body) for body in chat.received]
    for event in events[skip:]:
        screen.show(event["text"])
    check("the messages of the chat", [event["kind"] for event in events], kinds)


def _start_console(stage: Stage, life: ExitStack) -> str:
    process = life.enter_context(stage.start("console", subprocess.PIPE, None))
    life.callback(process.terminate)
    line = process.stdout.readline() if process.stdout else ""
    check("the console has started", "http://" in line, True)
    return line.split()[-1]
