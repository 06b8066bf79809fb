"""Callbacks to real gRPC servers."""

import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import grpc
import pytest
import trustme
from standardwebhooks import Webhook

from rdq_runner.callbacks import grpc_calls
from tests.runner.callbacks.conftest import SECRET
from tests.sdks.failing_servers import retry_info
from tests.support.commands import ROOT
from tests.support.runners import RunnerProcess
from tests.support.waiting import LONGEST_SECONDS, wait_until

METHOD = "shop.v1.Payments/Charge"
CLASSES = {
    status: error_class
    for error_class, statuses in {
        None: "OK",
        "TRANSIENT": "RESOURCE_EXHAUSTED ABORTED",
        "AMBIGUOUS": "UNAVAILABLE DEADLINE_EXCEEDED CANCELLED UNKNOWN INTERNAL DATA_LOSS",
        "PERMANENT": "INVALID_ARGUMENT NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED UNAUTHENTICATED"
        " FAILED_PRECONDITION OUT_OF_RANGE UNIMPLEMENTED",
    }.items()
    for status in statuses.split()
}
DYING = """
import grpc, os
from concurrent.futures import ThreadPoolExecutor
die = {"Charge": grpc.unary_unary_rpc_method_handler(lambda *_: os._exit(7))}
handlers = [grpc.method_handlers_generic_handler("shop.v1.Payments", die)]
server = grpc.server(ThreadPoolExecutor(), handlers)
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
server.wait_for_termination()
"""


class Service:
    """Answers as the request says: with a status and perhaps a pushback, never, or at length."""

    def __init__(self, certificate=None, port=0):
        self.requests, self.metadata, self.peers, self.deadlines = [], [], [], []
        methods = {"Charge": grpc.unary_unary_rpc_method_handler(self._charge)}
        handler = grpc.method_handlers_generic_handler("shop.v1.Payments", methods)
        self.server = grpc.server(ThreadPoolExecutor(8), [handler])
        if certificate:
            pair = certificate.private_key_pem.bytes(), certificate.cert_chain_pems[0].bytes()
            credentials = grpc.ssl_server_credentials([pair])
            self.port = self.server.add_secure_port("127.0.0.1:0", credentials)
        else:
            self.port = self.server.add_insecure_port(f"127.0.0.1:{port}")
        self.url = f"grpc://127.0.0.1:{self.port}/{METHOD}"
        self.server.start()

    def _charge(self, request, context):
        self.metadata.append(dict(context.invocation_metadata()))
        self.peers.append(context.peer())
        self.deadlines.append(context.time_remaining())
        self.requests.append(request)
        word, _, pushback = request.decode("latin-1").partition(" ")
        if word == "never":
            ended = threading.Event()
            if context.add_callback(ended.set):
                ended.wait()
        if word == "trailers":
            context.set_trailing_metadata([("stack", "x" * int(pushback))])
        elif word == "packed":
            context.set_compression(grpc.Compression.Gzip)
        elif pushback.endswith("s"):
            context.set_trailing_metadata([retry_info(word, float(pushback[:-1]))])
        elif pushback:
            context.set_trailing_metadata([("grpc-retry-pushback-ms", pushback)])
        if CLASSES.get(word):
            context.abort(grpc.StatusCode[word], "as you wish")
        return bytes(5 * 2**20 if word in ("long", "packed") else 1)


@pytest.fixture
def serve(queue):
    queue.alter(max_attempts=1)
    with ExitStack() as stack:

        def start_service(*arguments, **options):
            service = Service(*arguments, **options)
            stack.callback(lambda: service.server.stop(0).wait())
            return service

        yield start_service


@pytest.fixture
def service(serve, queue):
    started = serve()
    queue.set_endpoint(started.url, timeout="60 seconds")
    return started


def first(queue, task_id):
    """Wait for the first attempt of a task, and return it."""
    return wait_until(lambda: [one for one in queue.history(task_id) if one.finished_at])[0]


def kind(attempt):
    return attempt.error_type, attempt.error_class


def test_every_status_has_its_class_and_all_calls_share_a_connection(queue, start, service):
    assert {*CLASSES} == {code.name for code in grpc.StatusCode}
    start()
    attempts = {name: first(queue, queue.send(name)) for name in sorted(CLASSES, key=len)}
    assert attempts.pop("OK").outcome == "SUCCEEDED"
    for name, attempt in attempts.items():
        assert kind(attempt) == (f"grpc.{name}", CLASSES[name])
        assert (attempt.detail["body"], attempt.detail["sent"]) == ("as you wish", True)
        assert attempt.detail["address"] == f"127.0.0.1:{service.port}"
    assert len(service.requests) == len(CLASSES)
    # After DEADLINE_EXCEEDED, the connection is not trusted.
    assert len({*service.peers}) == 2


def test_the_request_is_the_payload_with_signed_metadata(queue, start, service, monkeypatch):
    monkeypatch.setenv("HOOK_SECRET", SECRET)
    headers = {"Authorization": "Bearer a"}
    queue.set_endpoint(service.url, secret="env:HOOK_SECRET", headers=headers, timeout="1 minute")
    parent = f"00-{'1' * 32}-{'2' * 16}-01"
    start()
    task_id = queue.send("{}", traceparent=parent, tracestate="a=1,\tb=2", other="no")
    queue.wait_for("SUCCEEDED", task_id)
    queue.wait_for("SUCCEEDED", queue.send(b"\x00\xff"), queue.send(b""))
    assert {*service.requests} == {b"{}", b"\x00\xff", b""}
    sent = service.metadata[0]
    Webhook(SECRET).verify("{}", sent)
    assert sent["idempotency-key"] == sent["rdq-task-id"] == str(task_id)
    assert (sent["rdq-attempt"], sent["authorization"]) == ("1", "Bearer a")
    assert (sent["traceparent"], sent["tracestate"]) == (parent, "a=1, b=2")
    assert sent["user-agent"].startswith("rdq-runner/")
    assert "other" not in sent
    assert 0 < service.deadlines[0] < 61


def test_a_pushback_is_the_delay_and_a_negative_one_ends_the_retries(queue, start, service):
    queue.alter(max_attempts=5, backoff_cap="2 hours")
    start()
    for answer in ("UNAVAILABLE", "ABORTED", "PERMISSION_DENIED", "FAILED_PRECONDITION"):
        task_id = queue.send(f"{answer} 3600000")
        attempt = first(queue, task_id)
        assert kind(attempt) == (f"grpc.{answer}", "TRANSIENT")
        assert (queue.task(task_id).next_attempt_at - attempt.finished_at).total_seconds() > 3500
    for answer in ("UNAVAILABLE -1", "RESOURCE_EXHAUSTED -1", "ABORTED soon"):
        queue.wait_for("DEAD", task_id := queue.send(answer))
        assert [one.error_class for one in queue.history(task_id)] == ["PERMANENT"]
    queue.wait_for("SUCCEEDED", queue.send("OK -1"))


def test_a_retry_info_is_a_pushback(queue, start, service):
    queue.alter(max_attempts=5, backoff_base=1, backoff_cap="2 hours", jitter=0)
    start()
    for code, seconds in (("RESOURCE_EXHAUSTED", 3000), ("UNAVAILABLE", 900.5), ("ABORTED", 86400)):
        task_id = queue.send(f"{code} {seconds}s")
        assert kind(first(queue, task_id)) == (f"grpc.{code}", "TRANSIENT")
        asked = "select asked_until - finished_at from rdq.attempt where task_id = %s"
        [wait] = queue.db.execute(asked, [task_id]).fetchone()
        assert wait.total_seconds() == pytest.approx(seconds, abs=60)
    assert kind(first(queue, queue.send("INTERNAL 3000s"))) == ("grpc.INTERNAL", "AMBIGUOUS")
    assert kind(first(queue, queue.send("UNAVAILABLE 0s"))) == ("grpc.UNAVAILABLE", "TRANSIENT")


def test_a_request_above_the_limit_of_its_receiver_is_permanent(queue, start, service):
    queue.alter(max_attempts=5, max_payload_bytes=2**23)
    start()
    queue.wait_for("DEAD", task_id := queue.send("x" * (2**22 + 1)))
    assert [*map(kind, queue.history(task_id))] == [("grpc.RESOURCE_EXHAUSTED", "PERMANENT")]
    assert not service.requests


def test_the_pushback_of_an_overloaded_service_holds_its_lane(queue, start, service):
    queue.alter(max_attempts=5, backoff_cap="2 hours", lane_by="handler")
    start()
    first(queue, queue.send("RESOURCE_EXHAUSTED 3600000"))
    why = "select cause from rdq.why_waiting(%s)"
    assert "breaker" in str(queue.db.execute(why, [queue.send("OK")]).fetchall())


def test_response_rules_come_first(queue, start, service):
    rules = {"ALREADY_EXISTS": "SUCCEEDED", "NOT_FOUND": "TRANSIENT", "ABORTED": "AMBIGUOUS"}
    queue.set_endpoint(service.url, rules=[{"status": s, "class": c} for s, c in rules.items()])
    start()
    queue.wait_for("SUCCEEDED", queue.send("ALREADY_EXISTS"))
    assert first(queue, queue.send("NOT_FOUND")).error_class == "TRANSIENT"
    assert first(queue, queue.send("ABORTED -1")).error_class == "AMBIGUOUS"


def test_a_server_that_dies_in_its_handler_is_ambiguous_and_then_refuses(queue, start, serve):
    with subprocess.Popen([sys.executable, "-c", DYING], stdout=subprocess.PIPE) as dying:
        try:
            port = int(dying.stdout.readline())
            queue.set_endpoint(f"grpc://127.0.0.1:{port}/{METHOD}", timeout="60 seconds")
            start()
            assert kind(first(queue, queue.send())) == ("grpc.UNAVAILABLE", "AMBIGUOUS")
            assert dying.wait(LONGEST_SECONDS) == 7
        finally:
            dying.kill()
    refused = first(queue, queue.send())
    assert (*kind(refused), refused.detail["sent"]) == ("grpc.refused", "TRANSIENT", False)
    serve(port=port)
    assert first(queue, queue.send()).outcome == "SUCCEEDED"


def test_a_timeout_is_ambiguous_only_after_the_call_was_sent(queue, start, service):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"grpc://127.0.0.1:{silent.getsockname()[1]}/{METHOD}"
        queue.set_endpoint(url, "silent", timeout="0.3 seconds")
        queue.set_endpoint(service.url, timeout="0.3 seconds")
        start()
        attempt = first(queue, queue.send(handler="silent"))
        assert kind(attempt) == ("grpc.connect_timeout", "TRANSIENT")
    # A slow machine may need several tries to connect in time.
    sent = wait_until(lambda: (one := first(queue, queue.send("never"))).detail["sent"] and one)
    assert kind(sent) == ("grpc.DEADLINE_EXCEEDED", "AMBIGUOUS")


def test_a_response_that_is_too_long_or_comes_after_the_stop_is_ambiguous(queue, start, service):
    runner = start()
    assert kind(first(queue, queue.send("long"))) == ("grpc.INTERNAL", "AMBIGUOUS")
    task_id = queue.send("never")
    wait_until(lambda: b"never" in service.requests)
    runner.stop(grace=0)
    assert kind(first(queue, task_id)) == ("grpc.shutdown", "AMBIGUOUS")


def test_long_trailers_do_not_hide_the_status(queue, start, service):
    start()
    assert first(queue, queue.send("trailers 100000")).outcome == "SUCCEEDED"


def test_a_status_that_the_library_made_up_is_ambiguous_whatever_the_rules(queue, start, service):
    rules = [{"status": "INTERNAL", "class": "TRANSIENT"}]
    queue.set_endpoint(service.url, rules=rules, timeout="60 seconds")
    start()
    for answer in ("long", "packed", "trailers 1100000"):
        assert kind(first(queue, queue.send(answer))) == ("grpc.INTERNAL", "AMBIGUOUS")
    assert kind(first(queue, queue.send("INTERNAL"))) == ("grpc.INTERNAL", "TRANSIENT")


@pytest.fixture
def names(monkeypatch):
    """Names that only Python can resolve, so grpcio must be given the address."""
    known, resolve = {}, socket.getaddrinfo

    def look_up(host, *arguments, **options):
        if not str(host).endswith(".test"):
            return resolve(host, *arguments, **options)
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [one for a in known[host].split() for one in resolve(a, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return known


def test_tls_checks_the_name_in_the_url(queue, start, serve, names, monkeypatch, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    names.update({"shop.test": "127.0.0.1", "other.test": "127.0.0.1"})
    good, forged = (serve(ca.issue_cert("shop.test")) for ca in (authority, trustme.CA()))
    hosts = {
        "good": f"shop.test:{good.port}",
        "misnamed": f"other.test:{good.port}",
        "forged": f"shop.test:{forged.port}",
        "unknown": f"unknown.test:{good.port}",
        "invalid": "shop.test:99999",
    }
    for handler, host in hosts.items():
        queue.set_endpoint(f"grpcs://{host}/{METHOD}", handler, timeout="60 seconds")
    start()
    assert {handler: kind(first(queue, queue.send(handler, handler))) for handler in hosts} == {
        "good": (None, None),
        "misnamed": ("grpc.tls", "TRANSIENT"),
        "forged": ("grpc.tls", "TRANSIENT"),
        "unknown": ("grpc.dns", "TRANSIENT"),
        "invalid": ("grpc.url", "PERMANENT"),
    }
    assert (good.requests, forged.requests) == ([b"good"], [])


def test_a_destination_that_is_not_allowed_gets_no_connection(queue, start, names):
    names["shop.test"] = "127.0.0.1"
    with socket.create_server(("127.0.0.1", 0)) as inner:
        hosts = {"address": "127.0.0.1", "name": "shop.test"}
        for handler, host in hosts.items():
            queue.set_endpoint(f"grpc://{host}:{inner.getsockname()[1]}/{METHOD}", handler)
        start(allow_destinations=[])
        for handler in hosts:
            attempt = first(queue, queue.send(handler=handler))
            assert attempt.outcome == "RELEASED"
            assert "127.0.0.1 is loopback, and this runner does not allow it" in attempt.message
        inner.setblocking(False)
        with pytest.raises(BlockingIOError):
            inner.accept()


def test_of_several_addresses_the_allowed_ones_are_tried(queue, start, service, names):
    names["shop.test"] = "127.0.0.2 127.0.0.1"
    queue.set_endpoint(f"grpc://shop.test:{service.port}/{METHOD}", timeout="60 seconds")
    start(allow_destinations=["127.0.0.1"])
    attempt = first(queue, queue.send("ABORTED"))
    assert kind(attempt) == ("grpc.ABORTED", "TRANSIENT")
    assert attempt.detail["address"] == f"127.0.0.1:{service.port}"


def test_a_list_of_both_families_leads_to_an_ipv4_server(service):
    target = grpc_calls._address_list(["127.0.0.1", "::ffff:127.0.0.1"], service.port)
    with grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        assert channel.unary_unary(f"/{METHOD}")(b"OK", timeout=LONGEST_SECONDS) == b"\0"


def test_a_proxy_in_the_environment_is_not_used(queue, start, service, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        monkeypatch.setenv("grpc_proxy", f"http://127.0.0.1:{proxy.getsockname()[1]}")
        monkeypatch.setenv("no_grpc_proxy", "other.test")
        start()
        queue.wait_for("SUCCEEDED", queue.send())


def test_the_oldest_channel_is_closed_but_not_under_a_call(queue, start, serve, monkeypatch):
    monkeypatch.setattr(grpc_calls, "MOST_CHANNELS", 1)
    opened, open_channel = [], grpc_calls._open
    monkeypatch.setattr(grpc_calls, "_open", lambda t: opened.append(open_channel(t)) or opened[-1])
    services = {handler: serve() for handler in "abc"}
    for handler, service in services.items():
        queue.set_endpoint(service.url, handler, timeout="2 minutes")
    start()
    waiting = queue.send("never", "a")
    wait_until(lambda: services["a"].requests)
    for handler in "bcc":
        queue.wait_for("SUCCEEDED", queue.send(handler=handler))
    assert [channel._channel.closed() for channel in opened] == [False, True, False]
    assert queue.status(waiting) == "IN_FLIGHT"
    services["a"].server.stop(0)
    wait_until(opened[0]._channel.closed)


FORKING = """
import multiprocessing, subprocess
from rdq_runner import Handlers
handlers = Handlers()

@handlers.handler("fork")
def fork(task):
    child = multiprocessing.get_context("fork").Process(target=subprocess.check_call, args=["true"])
    child.start()
    child.join()
    assert child.exitcode == 0, child.exitcode
"""


def test_handlers_fork_while_calls_are_under_way(queue, service, database, tmp_path):
    (tmp_path / "forking.py").write_text(FORKING)
    options = ["--handlers", "forking", "--allow-destination", "127.0.0.1", "--log-format", "json"]
    with RunnerProcess(database, tmp_path, *options, path=tmp_path) as runner:
        waiting = queue.send("never")
        wait_until(lambda: service.requests)
        queue.wait_for("SUCCEEDED", *(queue.send(handler=name) for name in ["fork", "hook"] * 10))
        assert (queue.status(waiting), len({*service.peers})) == ("IN_FLIGHT", 1)
        service.server.stop(0)
        first(queue, waiting)
        assert runner.stop() == 0
        assert all(line.startswith("{") for line in runner.output.splitlines()), runner.output


def test_a_runner_without_the_extra_releases_and_names_it(queue, service, database, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.modules['grpc'] = None")
    with RunnerProcess(database, tmp_path, path=tmp_path) as runner:
        attempt = first(queue, queue.send())
        assert (attempt.outcome, attempt.message) == ("RELEASED", grpc_calls.missing())
        runner.wait_for("endpoint is out of reach")
        assert "[grpc]" in runner.line("endpoint is out of reach")["reason"]


def test_apply_sets_an_endpoint_and_then_has_nothing_to_change(queue, database, tmp_path):
    file = tmp_path / "rdq.toml"
    file.write_text(f"[queues.q]\n[endpoints.q.hook]\nurl = 'grpcs://shop.test/{METHOD}'")
    command = [sys.executable, "-m", "rdq_runner", "apply", "--config", file, "--dsn", database]
    printed = [subprocess.check_output(command, cwd=ROOT, text=True) for _ in range(2)]
    assert ["hook" in text for text in printed] == [True, False]
    assert queue.db.execute("select from rdq.endpoints").rowcount == 1


def test_a_proxy_s_504_is_ambiguous_whatever_the_rules(queue, start):
    def answer():
        with proxy.accept()[0] as client:
            client.sendall(bytes.fromhex("000000 04 00 00000000"))  # SETTINGS
            received = b""
            while b"application/grpc" not in received:
                received += client.recv(65536)
            # HEADERS that end stream 1, with the literal :status 504
            client.sendall(bytes.fromhex("000005 01 05 00000001 0803") + b"504")
            while client.recv(65536):
                pass

    with socket.create_server(("127.0.0.1", 0)) as proxy:
        threading.Thread(target=answer, daemon=True).start()
        url = f"grpc://127.0.0.1:{proxy.getsockname()[1]}/shop.Billing/Charge"
        queue.set_endpoint(url, rules=[{"status": "UNAVAILABLE", "class": "TRANSIENT"}])
        start()
        attempt = first(queue, queue.send("OK"))
    assert kind(attempt) == ("grpc.UNAVAILABLE", "AMBIGUOUS")
    assert "status: 504" in str(attempt.detail)


def test_metadata_comes_from_a_variable_and_its_echo_is_hidden(queue, start, service, monkeypatch):
    monkeypatch.setenv("WEBHOOK_TOKEN", "Bearer wish")
    queue.set_endpoint(service.url, headers={"authorization": "env:WEBHOOK_TOKEN"})
    start()
    assert first(queue, queue.send("UNAUTHENTICATED")).detail["body"] == "as you [hidden]"
    assert service.metadata[0]["authorization"] == "Bearer wish"
