"""Serves gRPC on the event loop of the HTTP server, with health checks and reflection."""

import asyncio
import logging
import time
from contextlib import ExitStack, aclosing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote
from weakref import WeakValueDictionary

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection
from prometheus_client import Histogram

from rdq_runner.text.logs import log
from rdq_server.core import errors, memory
from rdq_server.core.database import MOST_WAITING
from rdq_server.core.runtime import Runtime
from rdq_server.grpc import messages, statuses, workers
from rdq_server.grpc.methods import METHODS, STREAMS, Call

HEALTH_SECONDS: Final = 2.0
_SERVICES: Final = {each.full_name: each for each in (messages.SERVICE, messages.WORKER_SERVICE)}
_METHODS: Final = {**METHODS, **workers.METHODS}
# After the last call, for responses that are still on their way.
_FLUSH_SECONDS: Final = 1.0
# A request's size is known only once it is in memory, so a connection sends only so many at once.
_MOST_READS: Final = memory.MOST_BYTES_OF_A_CALLER // memory.MOST_BYTES
_OPTIONS: Final = {
    "grpc.so_reuseport": 0,  # or a second server would silently share the port
    "grpc.max_receive_message_length": memory.MOST_BYTES,
    "grpc.max_allowed_incoming_connections": 1000,
    "grpc.max_concurrent_streams": 1000,  # cancelled calls count too, until they have ended
    "grpc.max_connection_idle_ms": 300_000,
    # With it, the window grows, and anybody could fill it before a token is checked.
    "grpc.http2.bdp_probe": 0,
}


class Server:
    """The gRPC listener of a runtime."""

    def __init__(self, runtime: Runtime, tls_cert: str | None, tls_key: str | None) -> None:
        self._runtime = runtime
        self._credentials = None
        if tls_cert and tls_key:
            pair = Path(tls_key).read_bytes(), Path(tls_cert).read_bytes()
            self._credentials = grpc.ssl_server_credentials([pair])
        self._calls: set[asyncio.Task[Any]] = set()
        self._reads: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._is_ready: bool | None = None
        self._durations = Histogram(
            "rdq_server_grpc_duration_seconds",
            "Time from the metadata of a gRPC call to its status.",
            ["method", "status"],
            buckets=(0.005, 0.025, 0.1, 0.5, 2.5, 10, 30),
            registry=runtime.registry,
        )

    async def start(self, address: str) -> int:
        """Begin to serve, and return the port.

        :raises ValueError: the address is taken, or the certificate cannot be used.
        """
        server = self._server = grpc.aio.server(options=[*_OPTIONS.items()])
        # A client sends one request. As a stream, it is read only when we ask.
        kinds = {
            False: grpc.stream_unary_rpc_method_handler,
            True: grpc.stream_stream_rpc_method_handler,
        }
        for name, service in _SERVICES.items():
            handlers = {
                method.name: kinds[_writes(method)](partial(self._handle, method))
                for method in service.methods
            }
            server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(name, handlers)])
        self._health = health.aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, server)
        names = *_SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAME
        reflection.enable_server_reflection(names, server)
        try:
            if self._credentials:
                port: int = server.add_secure_port(address, self._credentials)
            else:
                port = server.add_insecure_port(address)
        except RuntimeError:
            raise ValueError(f"cannot serve gRPC on {address}: is the address in use?") from None
        await self._runtime.start()
        await self._set_health(is_ready=False)
        self._checks = asyncio.create_task(self._check_health())
        await server.start()
        return port

    async def stop(self, seconds: float) -> None:
        """Refuse new calls, and finish the open ones. Streams of health checks do not delay it."""
        await self._health.enter_graceful_shutdown()
        self._checks.cancel()
        draining = asyncio.create_task(self._server.stop(seconds))
        while self._calls:
            await asyncio.wait(self._calls)
        await self._server.stop(_FLUSH_SECONDS)
        await draining

    async def _check_health(self) -> None:
        while not self._runtime.wakeups.stopping.is_set():
            is_ready = False
            with suppress(errors.Error):
                await self._runtime.database.check()
                is_ready = True
            await self._set_health(is_ready)
            await asyncio.sleep(HEALTH_SECONDS)

    async def _set_health(self, is_ready: bool) -> None:
        if is_ready != self._is_ready:  # each `set` is sent to all who watch
            self._is_ready = is_ready
            states = health_pb2.HealthCheckResponse
            for name in ("", *_SERVICES):
                await self._health.set(name, states.SERVING if is_ready else states.NOT_SERVING)

    async def _handle(self, method: Any, _requests: object, context: Any) -> bytes | None:
        host = unquote(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")
        call = Call(self._runtime, [*context.invocation_metadata()], host)
        # A client that leaves must not cancel a commit that it shares with others.
        work = asyncio.create_task(self._recorded(method, call, context))
        self._calls.add(work)
        work.add_done_callback(self._calls.discard)
        try:
            answer = await asyncio.shield(work)
        except asyncio.CancelledError:
            # grpcio frees the call when its handler ends; to use `context` then is a segfault.
            call.departure.set_result(None)
            await asyncio.wait([work])
            raise
        if not isinstance(answer, bytes):
            await context.abort(answer.code, answer.details, answer.trailing_metadata)
        return None if _writes(method) else bytes(answer)

    async def _recorded(self, method: Any, call: Call, context: Any) -> Any:
        """Return a response or a status, and record the call in the log and the metrics."""
        began, name, code = time.perf_counter(), "OK", None
        try:
            try:
                answer: Any = await self._answer(method, call, context)
            except errors.Error:
                await call.verify()
                raise
        except Exception as error:
            if not isinstance(error, errors.Error):
                errors.log_failure("a request failed", error)
                error = errors.internal()
            # Under a second name it would outlive this block, and its traceback has the request.
            answer = statuses.status(error)
            name, code = answer.code.name, error.code or None
        seconds = time.perf_counter() - began
        self._durations.labels(method.name, name).observe(seconds)
        line = {"route": method.full_name, "status": name, "code": code, "client": call.host}
        log(logging.INFO, "request", **line, seconds=round(seconds, 4), token_id=call.token_id)
        return answer

    async def _answer(self, method: Any, call: Call, context: Any) -> bytes:
        await call.role()  # nothing is read from a stranger; a known token costs no round trip
        if len(self._calls) > MOST_WAITING:
            raise errors.Unavailable("the server has too many open calls", "Try again.")
        limit = self._runtime.settings.client_timeout
        turn = self._reads.setdefault(context.peer(), asyncio.Semaphore(_MOST_READS))
        try:
            async with turn, asyncio.timeout(limit):
                data = await context.read()
                if not isinstance(data, bytes):
                    # grpcio reads the same from a call that has ended as from one without a
                    # request, and `context.cancelled()` may still be False. Only a write tells.
                    await context.send_initial_metadata(())
        except grpc.aio.BaseError:
            raise statuses.Cancelled("the call ended before its request was read") from None
        except TimeoutError:
            data = None
        if not isinstance(data, bytes):
            raise messages.invalid(f"no request came within {limit:g} seconds")
        with ExitStack() as stack:
            if len(data) > memory.SMALL_BYTES:
                self._runtime.memory.hold(call.token, len(data))
                stack.callback(self._runtime.memory.release, call.token, len(data))
            request = messages.parsed(method.input_type, data)
            if method.server_streaming:
                await self._stream(method, call, request, context)
                return b""
            if method.name == workers.CLAIM.name:
                await workers.claim(call, request, context.write)
                return b""
            result = await _METHODS[method.name](call, request)
        return messages.serialized(method.output_type, result)

    async def _stream(self, method: Any, call: Call, request: Any, context: Any) -> None:
        last = None
        with self._runtime.open_streams.opening(call.token), suppress(grpc.aio.BaseError):
            async with aclosing(STREAMS[method.name](call, request)) as looks:
                async for seen in looks:
                    if call.departure.done():
                        break
                    if seen != last:
                        await context.write(messages.serialized(method.output_type, last := seen))
                else:
                    return
        raise statuses.Cancelled("the call has ended")


def _writes(method: Any) -> bool:
    """Whether a method writes its responses itself. A claim does, to learn if its tasks have left.

    On the wire, a stream of one message is the same as a single response.
    """
    return bool(method.server_streaming or method.name == workers.CLAIM.name)
