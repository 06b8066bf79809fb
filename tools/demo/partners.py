"""Five partners, four causes of failure, and an outage that heals by itself."""

import json
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from typing import Any, Final

import httpx

from tools.clock import Clock
from tools.demo import screen
from tools.demo.service import Receiver
from tools.demo.stage import Stage, check

Events = list[dict[str, Any]]

ORDERS: Final = 12
LATE_ORDERS: Final = 60
REASON: Final = "currency is required"
# The partner that each cause hits first, and how the chat hears of it.
CAUSES: Final = {
    "globex": "new_cause",
    "initech": "new_cause",
    "umbrella": "cause_failing",
    "hooli": "cause_failing",
}


def play(stage: Stage) -> None:
    """Tell the story.

    :raises NotAsTold: something did not come true.
    """
    with ExitStack() as life:
        partners = {
            "acme": Receiver(reason=REASON),
            "globex": Receiver(lambda _: 410),
            "initech": Receiver(_demand_currency, REASON),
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
        causes = _fail(stage, console, chat)
        _spread(stage, partners["acme"], chat)
        redrive = _halt(stage, causes["hooli"], chat)
        _repair(stage, causes, redrive, partners["umbrella"])
        _put_aside(stage, causes["globex"])
        _heal(stage, partners["acme"], chat)


def _demand_currency(body: bytes) -> int:
    return 204 if b"currency" in body else 422


def _fail(stage: Stage, console: str, chat: Receiver) -> dict[str, str]:
    """Return the cause of each partner's failures."""
    screen.heading("1. Four causes, and the chat knows within a minute")
    screen.say(
        "A shop posts orders to five partners with httpx. Each partner is a lane. The queue has"
        " default settings, except that it recovers from outages and tells a chat of events."
    )
    stage.run("select rdq.create_queue('alerts')")
    stage.run("select rdq.set_endpoint('alerts', 'chat', 'env:CHAT_WEBHOOK_URL')")
    target = {"queue": "alerts", "handler": "chat", "console_url": console}
    settings = f'{{"recover": true,\n  "on_event": {json.dumps(target)}}}'
    stage.run(f"select rdq.create_queue('webhooks', '{settings}')")
    stage.run(
        "select count(rdq.submit('webhooks', 'notify', lane => partner, payload =>\n"
        "  jsonb_build_object('id', id) || case partner\n"
        """    when 'hooli' then '{}'::jsonb else '{"address": {"city": "Oslo"}}' end))\n"""
        f"from generate_series(1001, {1000 + ORDERS}) id,\n"
        "  unnest('{acme, globex, initech, umbrella, hooli}'::text[]) partner"
    )
    stage.start_runner("shop-1", "webhooks", "alerts", release=1, module="webhooks")
    events = _read_chat(stage, chat, "the chat has heard of four causes", lambda e: len(e) >= 4)
    check("what the chat was told", {e["lane"]: e["kind"] for e in events}, CAUSES)
    waited = stage.ask("select extract(epoch from now() - min(finished_at)) from rdq.attempt")
    check("all that within a minute of the first failure", waited < 60, True)
    stage.command("causes")
    pages = {e["lane"]: httpx.get(e["url"], trust_env=False, timeout=30) for e in events}
    check("what the links answer", {page.status_code for page in pages.values()}, {200})
    check("the console has the answer of initech", REASON in pages["initech"].text, True)
    screen.say(f'The links work while the demo runs. That of initech has its answer: "{REASON}".')
    return {event["lane"]: event["fingerprint"] for event in events}


def _spread(stage: Stage, acme: Receiver, chat: Receiver) -> None:
    screen.heading("2. A known cause reaches a second partner")
    screen.say("Now acme demands a currency too.")
    acme.status = _demand_currency
    stage.run(
        "select rdq.submit('webhooks', 'notify', lane => 'acme',\n"
        """  payload => '{"id": 2001, "address": {"city": "Oslo"}}'::jsonb)"""
    )
    _read_chat(stage, chat, "the chat names acme", lambda e: e[-1].get("lane") == "acme", skip=4)


def _halt(stage: Stage, bug: str, chat: Receiver) -> str:
    """Return the id of the redrive that has halted."""
    screen.heading("3. A redrive of the unfixed bug")
    screen.say(
        "Left alone, the orders of hooli would die of their fifth attempt, in a quarter of an"
        " hour. The demo ends each backoff instead. A refused connection gets more attempts."
    )

    # One more failure, so that their backoff lasts until umbrella is up.
    _end_backoffs(stage, "umbrella")

    def have_died() -> bool:
        _end_backoffs(stage, "hooli")
        return bool(stage.ask(f"select dead from rdq.causes where cause = '{bug}'") == ORDERS)

    stage.wait_until("they have died", have_died)
    begin = time.monotonic()
    stage.command(f"dlq redrive --fingerprint {bug} --watch --yes", 6)
    screen.note(f"that took {time.monotonic() - begin:.0f} s")
    check("the redrive", stage.ask("select state || ' ' || done from rdq.runs"), "HALTED 10")
    last = {"redrive_halted", "more_causes"}
    _read_chat(stage, chat, "the chat knows", lambda e: last <= {x["kind"] for x in e}, skip=5)
    return str(stage.ask("select run_id from rdq.runs"))


def _end_backoffs(stage: Stage, lane: str) -> None:
    # One by one, since a run would halt when they fail again. A task that is about to be due is
    # left to the runner, which could claim it first.
    waiting = "from rdq.failures where lane = %s and next_attempt_at > now() + interval '5 seconds'"
    stage.session.execute(f"select rdq.retry_now(task_id) {waiting}", [lane])


def _repair(stage: Stage, causes: dict[str, str], redrive: str, umbrella: Receiver) -> None:
    screen.heading("4. The fix, retry now, and a redrive")
    screen.say("Release 2 fixes the bug and sends the currency, and umbrella is up again.")
    stage.stop_runner(stage.runners["shop-1"])
    stage.start_runner("shop-2", "webhooks", "alerts", release=2, module="webhooks")
    umbrella.start()
    # A slow machine may have reached the end of their first backoff by now.
    if stage.ask("""select count(*) from rdq.retry_groups('{"lane": "umbrella"}')"""):
        stage.command(f"retry-now --fingerprint {causes['umbrella']} --yes")
    stage.command(f"runs resume {redrive} --yes")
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


def _heal(stage: Stage, acme: Receiver, chat: Receiver) -> None:
    screen.heading("6. An outage that heals by itself")
    screen.say(
        "At night, acme answers 502 for two hours, and nobody is awake. The demo skips the waits"
        " by moving rdq's stored times back."
    )
    clock = Clock(stage.session)
    clock.run(timedelta(minutes=30))
    acme.status, told = lambda _: 502, len(chat.received)
    stage.run(
        "select count(rdq.submit('webhooks', 'notify', jsonb_build_object('id', id),"
        " lane => 'acme'))\n"
        f"from generate_series(3001, {3000 + LATE_ORDERS}) id"
    )
    screen.note("two hours pass")
    clock.run(timedelta(hours=1))
    calls = len(acme.received)
    clock.run(timedelta(hours=1))
    calls = len(acme.received) - calls
    dead = "select count(*) from rdq.dead join rdq.task on id = task_id where lane = 'acme'"
    check("the dead letters of acme", stage.ask(dead), LATE_ORDERS)
    check("about one call in five minutes", 10 <= calls <= 14, True)
    stage.command("recovery list")
    screen.say(
        f"All {LATE_ORDERS} have died. In the second hour, acme got {calls} calls, each a probe for"
        " all of them. Now it is back. No new order comes, and nobody does anything."
    )
    acme.status = lambda _: 204
    left = "select count(*) from rdq.tasks where lane = 'acme' and status <> 'SUCCEEDED'"
    took = clock.run(timedelta(minutes=6), until=lambda: not stage.ask(left))
    check("the orders that acme lacks", stage.ask(left), 0)
    screen.note(f"{took.seconds // 60} min {took.seconds % 60} s pass")
    screen.say("In the morning, the chat has this:")
    over = f"{LATE_ORDERS} of {LATE_ORDERS} delivered"
    _read_chat(stage, chat, "it has the last message", lambda e: over in e[-1]["text"], skip=told)


def _read_chat(
    stage: Stage, chat: Receiver, what: str, is_all: Callable[[Events], bool], skip: int = 0
) -> Events:
    """Wait for messages, and show all but the first few."""
    stage.wait_until(what, lambda: is_all([json.loads(body) for body in chat.received]))
    events = [json.loads(body) for body in chat.received]
    for event in events[skip:]:
        screen.show(event["text"])
    return events


def _start_console(stage: Stage, life: ExitStack) -> str:
    process = life.enter_context(stage.start("console", subprocess.PIPE, None))
    life.callback(process.terminate)
    line = process.stdout.readline() if process.stdout else ""
    check("the console has started", "http://" in line, True)
    return line.split()[-1]
