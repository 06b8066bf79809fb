"""Runs the attempts of endpoints: each is a POST request or a gRPC call, whose response decides.

All requests are coroutines of one event loop. It has a thread of its own, so that no code of a
handler can block it.
"""

import asyncio
import logging
import os
import random
import re
import socket
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from importlib.metadata import version
from typing import Final
from urllib.parse import urlsplit

from rdq_runner.callbacks import grpc_calls, requests, signatures, variables, verdicts
from rdq_runner.callbacks.destinations import Destinations, entry_for
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.handshakes import tls_context
from rdq_runner.callbacks.name_lookup import Resolver
from rdq_runner.callbacks.proxy import warn_of_ignored_variables
from rdq_runner.callbacks.verdicts import Exchange, Trouble
from rdq_runner.database.rows import Claim, Endpoint
from rdq_runner.tasks.executors import Executor, Finish, MayResend
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Outcome, Release, describe
from rdq_runner.text.logs import LogThrottle, log

HANDED_BACK_SECONDS: Final = 60.0
"""When a task is due again after this runner could not send its request."""
STOP_SECONDS: Final = 5.0
"""How long `Callbacks.stop` waits until the interrupted attempts have an outcome."""

_AGENT: Final = f"rdq-runner/{version('rdq-runner')}"

# W3C Trace Context, sections 3.2 and 3.3. Other values are not sent, as they could be anything.
_TRACEPARENT: Final = re.compile("[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?")
_TRACESTATE: Final = re.compile("[ -~\t]{1,512}")


@dataclass(frozen=True)
class _Work:
    lease: Lease
    endpoint: Endpoint


class _MustNotResend(Exception):
    """Since its claim, the task has become one that must not be repeated."""


class Callbacks:
    """The executor of all endpoints.

    :param destinations: the addresses that it may connect to.
    :param environment: the variables with the secrets of endpoints.
    :param concurrency: how many attempts may run at once.
    """

    def __init__(
        self,
        finish: Finish,
        destinations: Destinations,
        environment: Mapping[str, str] = os.environ,
        *,
        may_resend: MayResend,
        concurrency: int,
        egress: Egress,
    ) -> None:
        self._finish = finish
        self._may_resend = may_resend
        self._environment = environment
        self._endpoints: dict[tuple[str, str], Endpoint] = {}
        self._log_throttle = LogThrottle()
        self._destinations = destinations
        self._client = requests.Client(
            destinations, tls_context(), concurrency=concurrency, egress=egress
        )
        self._grpc = grpc_calls.Client(destinations, egress)
        if not egress.proxy:
            warn_of_ignored_variables()
        self._ready = threading.Event()
        self._thread = threading.Thread(target=self._run, name="rdq-callbacks", daemon=True)
        self._loop: asyncio.AbstractEventLoop
        self._serving: asyncio.Task[None]
        self._group: asyncio.TaskGroup

    def register(self, endpoints: Iterable[Endpoint]) -> Mapping[tuple[str, str], Executor]:
        """Replace the endpoints by these, and return the routes to them.

        It logs a warning for each endpoint that is new or changed, and has no allowed address.
        """
        before = self._endpoints
        self._endpoints = {(endpoint.queue, endpoint.handler): endpoint for endpoint in endpoints}
        if new := [one for key, one in self._endpoints.items() if one != before.get(key)]:
            with suppress(RuntimeError):  # the event loop has ended already
                self._loop.call_soon_threadsafe(lambda: self._group.create_task(self._check(new)))
        return dict.fromkeys(self._endpoints, self)

    def start(self) -> None:
        """Start the thread, and wait until it accepts attempts."""
        # Made here, so that the caller learns of a lack of files and does not wait for ever.
        # The application may have chosen uvloop, which would bypass `connections.Socket`.
        self._loop = asyncio.SelectorEventLoop()
        try:
            self._thread.start()
        except RuntimeError:
            self._loop.close()
            raise
        self._ready.wait()

    def run(self, leases: Sequence[Lease]) -> None:
        """Start an attempt for each lease, without waiting for it."""
        work = []
        for lease in leases:
            if endpoint := self._endpoints.get((lease.claim.queue, lease.claim.handler)):
                work.append(_Work(lease, endpoint))
            else:
                self._finish(lease, Release("the endpoint was dropped while the task waited"))
        self._loop.call_soon_threadsafe(self._begin, work)

    def stop(self) -> None:
        """Interrupt the attempts that are still running.

        An attempt whose request was sent is AMBIGUOUS. The others are released.
        """
        with suppress(RuntimeError):  # the event loop has ended already
            self._loop.call_soon_threadsafe(self._serving.cancel)
        self._thread.join(STOP_SECONDS)

    def _run(self) -> None:
        with (
            suppress(asyncio.CancelledError),
            asyncio.Runner(loop_factory=lambda: self._loop) as runner,
        ):
            runner.run(self._serve())

    async def _serve(self) -> None:
        serving = asyncio.current_task()
        assert serving, "a coroutine runs in a task"
        self._serving = serving
        # When `stop` cancels this task, the attempts are cancelled before the client is closed.
        async with self._client, aclosing(self._grpc), asyncio.TaskGroup() as self._group:
            self._ready.set()
            await asyncio.Event().wait()

    async def _check(self, endpoints: Iterable[Endpoint]) -> None:
        """Warn of endpoints that this runner may not reach, before a task has to find that out."""
        resolver = Resolver()
        for endpoint in endpoints:
            if grpc_calls.is_grpc(endpoint.url) and not grpc_calls.is_installed():
                labels = {"queue": endpoint.queue, "handler": endpoint.handler}
                log(
                    logging.WARNING,
                    "endpoint is out of reach",
                    **labels,
                    reason=grpc_calls.missing(),
                )
                continue
            try:
                host = urlsplit(variables.url(endpoint.url, self._environment)).hostname or ""
                addresses = await resolver.resolve(host, family=socket.AF_UNSPEC)
                refusals = [self._destinations.refusal(host, one["host"]) for one in addresses]
            except OSError, ValueError, signatures.SecretError:
                continue  # each attempt will record this as its failure
            if refusals and all(refusals):
                entry = entry_for(host, addresses[0]["host"])
                log(
                    logging.WARNING,
                    "endpoint is out of reach",
                    queue=endpoint.queue,
                    handler=endpoint.handler,
                    reason=refusals[0],
                    hint=f"If you trust it, start the runner with --allow-destination {entry}",
                )

    def _begin(self, work: Iterable[_Work]) -> None:
        for one in work:
            self._group.create_task(self._attempt(one))

    async def _attempt(self, work: _Work) -> None:
        exchange = Exchange("grpc" if grpc_calls.is_grpc(work.endpoint.url) else "http")
        task = asyncio.current_task()
        assert task, "a coroutine runs in a task"
        work.lease.interrupt = partial(self._loop.call_soon_threadsafe, task.cancel)
        cancellation = work.lease.task.cancellation
        try:
            cancellation.begin()  # for a runner that stops without this coroutine's word
            outcome = await self._exchange(work, exchange)
        except asyncio.CancelledError:
            cancellation.has_begun = exchange.may_have_arrived
            self._finish(work.lease, _cut_off(work, exchange))
            raise
        except Exception as error:
            outcome = describe(error)
        finally:
            work.lease.interrupt = None
        cancellation.has_begun = exchange.may_have_arrived
        self._finish(work.lease, outcome)

    async def _exchange(self, work: _Work, exchange: Exchange) -> Outcome:
        endpoint = work.endpoint
        now = datetime.now(UTC)
        try:
            url = variables.url(endpoint.url, self._environment)
            secrets = variables.secrets(endpoint, self._environment)
        except signatures.SecretError as error:
            return self._handed_back("cannot send", work.lease, str(error))
        try:
            fields = request_fields(work.lease.claim, endpoint, self._environment, now)
        except signatures.SecretError as error:
            return self._handed_back("cannot sign", work.lease, str(error))
        if exchange.protocol == "grpc":
            return await self._call(work, exchange, fields, secrets)
        exchange.timeout = timeout = endpoint.timeout.total_seconds()
        began = time.monotonic()
        trouble: Trouble | None = None
        try:
            async with asyncio.timeout(timeout):
                await self._post(work, exchange, url, fields)
        except Exception as error:
            if exchange.stale and not exchange.sent:
                trouble = _not_resent(error, exchange, timeout)
            elif reason := requests.own_trouble(error, exchange):
                return self._handed_back("cannot send", work.lease, reason)
            else:
                trouble = requests.trouble(error, exchange, timeout)
        finally:
            exchange.seconds = time.monotonic() - began
            if secrets:
                variables.hide(secrets, exchange)
        return _outcome(work, exchange, trouble)

    async def _post(
        self, work: _Work, exchange: Exchange, url: str, fields: Mapping[str, str]
    ) -> None:
        """Send the request, and once more on a new connection if a reused one is stale."""
        lease, claim = work.lease, work.lease.claim
        with suppress(requests.StaleConnection):
            await self._client.post(
                exchange, url, fields, claim.payload, may_reuse=claim.may_resend
            )
            return
        if not await asyncio.wrap_future(self._may_resend(lease)):
            raise _MustNotResend

        def before_sending() -> None:
            # To connect may have taken long.
            if lease.task.cancelled or time.monotonic() >= lease.expires_at:
                raise _MustNotResend
            lease.is_resent = True
            log(logging.INFO, "callback is sent again", **lease.labels)

        # Signed anew, because receivers refuse an old timestamp.
        fields = request_fields(claim, work.endpoint, self._environment, datetime.now(UTC))
        await self._client.post(exchange, url, fields, claim.payload, before_sending=before_sending)

    async def _call(
        self, work: _Work, exchange: Exchange, fields: dict[str, str], secrets: list[str]
    ) -> Outcome:
        endpoint = work.endpoint
        try:
            ending = await self._grpc.call(exchange, endpoint, fields, work.lease.claim.payload)
        except grpc_calls.CannotSend as error:
            return self._handed_back("cannot send", work.lease, str(error))
        if isinstance(ending, Trouble):
            return _outcome(work, exchange, ending)
        ending = replace(ending, message=variables.hidden(secrets, ending.message))
        return verdicts.grpc_outcome(exchange, ending, verdicts.rules(endpoint.response_rules))

    def _handed_back(self, event: str, lease: Lease, reason: str) -> Release:
        """Release a task that this runner cannot send; perhaps another runner can."""
        if self._log_throttle.allows((event, lease.claim.queue, lease.claim.handler)):
            log(logging.WARNING, event, **lease.labels, reason=reason)
        return Release(reason, HANDED_BACK_SECONDS * random.uniform(0.8, 1.2))


def request_fields(
    claim: Claim, endpoint: Endpoint, environment: Mapping[str, str], now: datetime
) -> dict[str, str]:
    """Return the headers of a request, with names in lower case.

    The endpoint's own headers override the defaults, but not those that rdq documents for every
    callback.

    :param now: the time of the signature.
    :raises SecretError: if the request cannot be signed.
    """
    task_id = str(claim.task_id)
    message_id = str(claim.idempotency_key or task_id)
    keys = signatures.keys(endpoint.secret, environment) if endpoint.secret else []
    return {
        "accept": "*/*",
        "accept-encoding": "identity",
        "user-agent": _AGENT,
        **{
            name.lower(): variables.header(value, environment)
            for name, value in endpoint.headers.items()
        },
        **(_trace(claim.headers) if claim.headers else {}),
        "content-type": claim.content_type,
        # Without the quotes of the draft: receivers compare it with the keys that they have stored.
        "idempotency-key": message_id,
        "rdq-task-id": task_id,
        "rdq-queue": claim.queue,
        "rdq-handler": claim.handler,
        "rdq-attempt": str(claim.attempt_no),
        **signatures.sign(keys, message_id, now, claim.payload),
    }


def _trace(headers: Mapping[str, str]) -> dict[str, str]:
    fields = {name.lower(): value for name, value in headers.items()}
    parent, state = fields.get("traceparent", ""), fields.get("tracestate", "")
    if not _TRACEPARENT.fullmatch(parent):
        return {}
    trace = {"traceparent": parent}
    return {**trace, "tracestate": state} if _TRACESTATE.fullmatch(state) else trace


def _outcome(work: _Work, exchange: Exchange, trouble: Trouble | None) -> Outcome:
    rules = verdicts.rules(work.endpoint.response_rules)
    return verdicts.outcome(exchange, trouble, rules, in_doubt=work.lease.claim.in_doubt)


def _not_resent(error: Exception, exchange: Exchange, timeout: float) -> Trouble:
    """Explain an attempt whose only request has met a stale connection. It is never released."""
    if isinstance(error, _MustNotResend):
        why = "the database has not allowed it"
    else:
        own = requests.own_trouble(error, exchange)
        why = own or requests.trouble(error, exchange, timeout).message
    lost = f"a reused connection was lost, and the request was not sent again: {why}"
    return Trouble("lost", lost, "AMBIGUOUS")


def _cut_off(work: _Work, exchange: Exchange) -> Outcome:
    if not exchange.may_have_arrived:
        return Release("shutdown")
    trouble = Trouble("shutdown", "the runner stopped before the answer came", "AMBIGUOUS")
    return _outcome(work, exchange, trouble)
