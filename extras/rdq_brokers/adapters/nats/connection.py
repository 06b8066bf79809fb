"""A connection to NATS for a thread without an event loop, and the JetStream API on it."""

import asyncio
import json
from contextlib import suppress
from typing import Any

from nats.aio.client import Client
from nats.errors import NoRespondersError, NoServersError

from rdq_brokers.adapter import TIMEOUT, Source
from rdq_brokers.adapters.nats.messages import NAME, Json


class Connection:
    """Its event loop runs only during `run`. It never reconnects."""

    def __init__(self, source: Source) -> None:
        self.client = Client()
        self._calls: dict[asyncio.Future[Any], str] = {}
        self._runner = asyncio.Runner()
        self.run = self._runner.run
        try:
            self.run(self._connect(source))
        except BaseException:
            self.close()
            raise

    async def _connect(self, source: Source) -> None:
        errors: list[Exception] = []

        async def on_error(error: Exception) -> None:
            for task, subject in self._calls.items():
                if f'publish to "{subject}"'.lower() in str(error).lower():
                    task.cancel()
            if not self.client.is_connected:
                errors.append(error)

        async def on_close() -> None:
            for task in self._calls:
                task.cancel()

        once = {"allow_reconnect": False, "max_reconnect_attempts": 1, "reconnect_time_wait": 0}
        options = {
            "name": f"rdq-{source.name}",
            "connect_timeout": TIMEOUT,
            **source.client,
            **once,
        }
        try:
            servers = source.url.split(",")
            await self.client.connect(servers, error_cb=on_error, closed_cb=on_close, **options)
        except NoServersError:
            raise ConnectionError(f"no NATS server answers: {errors[-1]!r}") from None

    def close(self) -> None:
        with self._runner, suppress(Exception):
            self.run(asyncio.wait_for(self.client.close(), TIMEOUT))

    async def flush(self) -> None:
        await self.answer(self.client.flush(int(TIMEOUT)))

    def stream(self, name: str) -> Json | None:
        return self.api(f"STREAM.INFO.{name}") if NAME.fullmatch(name) else None

    def streams(self) -> list[Json]:
        found: list[Json] = []
        while page := (self.api("STREAM.LIST", offset=len(found)) or {}).get("streams"):
            found += page
        return found

    def consumers(self, stream: str) -> list[Json]:
        found: list[Json] = []
        while NAME.fullmatch(stream):
            page = self.api(f"CONSUMER.LIST.{stream}", offset=len(found)) or {}
            found += (consumers := page.get("consumers") or [])
            if page.get("missing"):
                raise ConnectionError(f"some consumers of {stream} do not answer")
            if not consumers or len(found) >= page["total"]:
                break
        return found

    def api(self, subject: str, **request: Any) -> Json | None:
        """Call the JetStream API. None if there is no such stream, consumer or message."""
        return self.run(self.ask(subject, **request))

    async def ask(self, subject: str, **request: Any) -> Json | None:
        """The same, from within the event loop."""
        data = json.dumps(request).encode() if request else b""
        subject = f"$JS.API.{subject}"
        call = self.answer(self.client.request(subject, data, TIMEOUT), subject)
        try:
            answer: Json = json.loads((await call).data)
        except (NoRespondersError, TimeoutError) as error:
            raise ConnectionError(f"JetStream does not answer {subject}: {error}") from None
        if (refusal := answer.get("error")) and refusal["code"] != 404:
            raise RuntimeError(f"JetStream refuses {subject}: {refusal['description']}")
        return None if refusal else answer

    async def answer(self, call: Any, subject: str = "") -> Any:
        """nats-py lets a call wait for its timeout after the server has denied it, or has gone."""
        task = asyncio.ensure_future(call)
        self._calls[task] = subject
        await asyncio.wait([task])
        del self._calls[task]
        if not task.cancelled():
            return task.result()
        if self.client.is_closed:
            raise ConnectionError(f"the connection to NATS has closed: {self.client.last_error}")
        raise PermissionError(f"the user may not publish to {subject}")
