"""The gRPC API of a real server, with clients in Python and Go, and with grpcurl."""

import json
import shutil
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from uuid import uuid4

import grpc
import pytest
import trustme
from google.protobuf import descriptor_pb2
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub

from rdq_runner.text.extras import install_command
from rdq_server.core import causes, dead_letters, runs, tasks
from rdq_server.grpc.messages import SERVICE
from tests.sdks.support import run
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.resuming import stuck
from tests.support.scenes import Scene
from tests.support.stubs import LISTEN, PATH, Stub, connect
from tests.support.waiting import LONGEST_SECONDS, wait_until

PROTOC = (sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/proto", "rdq/v1/rdq.proto")
TASK = {"handler": "h", "payload": b"{}"}
DEAD = TASK | {"error": {"type": "CardExpired", "error_class": "PERMANENT"}}
SERVING, NOT_SERVING = HealthCheckResponse.SERVING, HealthCheckResponse.NOT_SERVING


def count(site, queue):
    return site.value("select count(*) from rdq.task where queue = %s", queue)


def test_the_descriptor_is_compiled_from_the_source(tmp_path):
    run(*PROTOC, f"--descriptor_set_out={tmp_path}/rdq.binpb")
    fresh, committed = (
        descriptor_pb2.FileDescriptorSet.FromString((folder / "rdq.binpb").read_bytes())
        for folder in (tmp_path, ROOT / "extras/rdq_server/grpc")
    )
    assert fresh == committed, "run make proto"


def test_every_field_of_a_response_is_one_that_the_core_fills():
    shapes = {
        "Task": tasks.TaskDetails,
        "DeadLetter": dead_letters.DeadLetter,
    }
    for name, shape in shapes.items():
        fields = SERVICE.file.message_types_by_name[name].fields_by_name
        assert {*fields} <= {*shape.__struct_fields__}
    alike = {
        "Cause": causes.CauseRow,
        "CommonField": causes.CommonField,
        "CauseNote": causes.CauseNote,
        "PreviewRunResponse": runs.RunPreview,
        "StartRunResponse": runs.Run,
        "Run": runs.Run,
        "RunTask": runs.RunTask,
        "RevertRunResponse": runs.Reverted,
    }
    for name, shape in alike.items():
        fields = SERVICE.file.message_types_by_name[name].fields_by_name
        assert {*fields} == {*shape.__struct_fields__}, name


def test_a_task_keeps_all_that_was_submitted(stub, site, api):
    call, queue, later = stub("producer", "viewer"), site.queue(), datetime(2100, 1, 1, tzinfo=UTC)
    failure = {"type": "Timeout", "error_class": "TRANSIENT", "message": "late", "stack": "here"}
    failure |= {"retry_after": timedelta(seconds=1.5), "detail": {"a": "b"}}
    failure["at"] = datetime.now(UTC) - timedelta(seconds=1)
    names = {"handler": "h", "lane": "a", "handler_version": "2", "dedupe_key": "d"}
    names |= {"task_id": str(uuid4()), "max_attempts": 3, "content_type": "a/b"}
    task = names | {"payload": b"\0\xffsecret", "headers": {"a": "b"}, "error": failure}
    task |= {"give_up_at": later, "run_at": later - timedelta(days=1)}
    parent = f"00-{'1' * 32}-{'2' * 16}-01"
    done = call("Submit", queue=queue, task=task, metadata=[("traceparent", parent)])
    assert (done.task_id, done.outcome) == (names["task_id"], done.NEW)
    seen = call("GetTask", task_id=done.task_id)
    assert {name: getattr(seen, name) for name in names} == names
    assert (seen.status, seen.last_error_type) == (seen.PENDING, "Timeout")
    assert seen.give_up_at.ToDatetime(UTC) == later
    assert dict(seen.headers) == {"a": "b", "traceparent": parent}
    assert site.value("select payload from rdq.task where id = %s", done.task_id) == task["payload"]
    assert site.value("select detail from rdq.history(%s)", done.task_id) == {"a": "b"}
    joined = call("Submit", queue=queue, task={"handler": "h", "dedupe_key": "d", "run_at": later})
    assert (joined.task_id, joined.outcome) == (done.task_id, done.JOINED)
    wait_until(lambda: '"route": "rdq.v1.TaskService.GetTask", "status": "OK"' in api.log)
    assert "secret" not in api.log
    assert call.token not in api.log
    assert api.metric('rdq_server_grpc_duration_seconds_count{method="GetTask",status="OK"}')


def test_an_idempotency_key_is_that_of_rest(stub, site, api):
    call, queue = stub("producer"), site.queue()
    rest = api.client(token=call.token)
    rest.headers.update({"Idempotency-Key": "k", "Content-Type": "application/x-ndjson"})
    first = rest.post(f"/v1/queues/{queue}/handlers/h/tasks", content=b"{}").json()
    for key in ({"idempotency_key": "k"}, {"metadata": [("idempotency-key", "k")]}):
        again = call("Submit", queue=queue, task=TASK, **key)
        assert (again.task_id, again.outcome) == (first["task_id"], again.KNOWN)
    other = {"queue": queue, "task": {"handler": "other"}, "idempotency_key": "k"}
    assert call.refusal("Submit", **other) == "ALREADY_EXISTS RD011"
    batch = call("SubmitMany", queue=queue, tasks=[TASK] * 2, idempotency_key="k").results
    lines = rest.post(f"/v1/queues/{queue}/tasks", content='{"handler":"h","payload":{}}\n' * 2)
    assert [*map(json.loads, lines.iter_lines())] == [
        {"task_id": one.task_id, "outcome": "known"} for one in batch
    ]
    taken = TASK | {"task_id": first["task_id"]}
    assert call.refusal("Submit", queue=queue, task=taken) == "FAILED_PRECONDITION RD005"
    assert count(site, queue) == 3


def test_every_method_needs_a_valid_token_and_its_right(stub, site, api):
    queue = site.queue()
    task_id = stub("producer")("Submit", queue=queue, task=DEAD).task_id
    where = {"filter": {"queue": queue, "until": datetime.now(UTC)}}
    scene = Scene(site.db)
    run, note = {"run_id": scene["run"]}, {"queue": queue, "fingerprint": scene["fingerprint"]}
    cause = {"queue": queue, "cause": scene["fingerprint"]}
    steering = (
        "GetRun",
        "WatchRun",
        "ListRunTasks",
        "PauseRun",
        "ResumeRun",
        "CancelRun",
        "RevertRun",
    )
    requests = {
        **dict.fromkeys(steering, (run, "NOT_FOUND RD003")),
        "PaceRun": (run | {"per_second": 1}, "NOT_FOUND RD003"),
        "ListRuns": ({"page_token": scene["run"]}, "NOT_FOUND RD003"),
        "PreviewRun": (where | {"verb": "purge"}, "PERMISSION_DENIED RD007"),
        "StartRun": (where | {"verb": "purge"}, "PERMISSION_DENIED RD007"),
        "ListCauses": (where, "NOT_FOUND RD001"),
        "FindCommonFields": (where, "NOT_FOUND RD001"),
        "FindCauseNotes": ({"queue": queue}, "NOT_FOUND RD001"),
        "NoteCause": (note, "PERMISSION_DENIED RD007"),
        "FindCauseStanding": ({"filter": cause}, "NOT_FOUND RD001"),
        "FindRecoveries": ({"filter": cause}, "NOT_FOUND RD001"),
        **dict.fromkeys(("StopRecovery", "ResumeRecovery"), (cause, "PERMISSION_DENIED RD007")),
        "Submit": ({"queue": queue, "task": TASK}, "PERMISSION_DENIED RD007"),
        "SubmitMany": ({"queue": queue, "tasks": [TASK]}, "PERMISSION_DENIED RD007"),
        "GetTask": ({"task_id": task_id}, "NOT_FOUND RD003"),
        "GetCheckpoint": ({"task_id": task_id}, "NOT_FOUND RD003"),
        "SetCheckpoint": ({"task_id": task_id, "checkpoint": "1"}, "NOT_FOUND RD003"),
        "ListDeadLetters": (where, "NOT_FOUND RD001"),
        "Redrive": ({"task_id": task_id}, "NOT_FOUND RD003"),
    }
    assert {*requests} == {*SERVICE.methods_by_name}
    elsewhere = stub("producer", "operator", queues=[site.queue()])
    for name, (request, refusal) in requests.items():
        assert elsewhere.refusal(name, **request) == refusal, name
    assert stub("viewer").refusal("Redrive", task_id=task_id).startswith("PERMISSION_DENIED")
    site.value("select rdq.revoke_token(%s)", elsewhere.token.split("_")[1])
    for stranger in (elsewhere, Stub(api.channel, ""), Stub(api.channel, "rdq_a_b")):
        for name, (request, _) in requests.items():
            for fields in (request, {"data": b"\xff"}):
                assert stranger.refusal(name, **fields) == "UNAUTHENTICATED UNAUTHENTICATED"
    assert count(site, queue) == 1


def test_bad_requests_and_those_over_a_limit_store_nothing(stub, site, api):
    call, queue = stub("producer", "operator"), site.queue(max_payload_bytes=100)
    large, wrong = TASK | {"payload": bytes(20_000)}, "INVALID_ARGUMENT RD002"
    for task in (
        {},
        {"handler": "é" * 9000},
        TASK | {"max_attempts": 0},
        TASK | {"task_id": "1"},
        TASK | {"headers": {"a": "\0"}},
        TASK | {"lane": "\0"},
        TASK | {"run_at": {"seconds": 2**60}},
        TASK | {"error": {"type": "a", "error_class": 9}},
        TASK | {"headers": dict.fromkeys(map(str, range(100_001)), "")},
    ):
        assert call.refusal("Submit", queue=queue, task=task) == wrong, str(task)[:80]
    assert call.refusal("Submit", queue=queue, task=TASK, idempotency_key="k" * 1025) == wrong
    assert call.refusal("Submit", queue="unknown", task=TASK) == "NOT_FOUND RD001"
    assert call.refusal("Submit", queue=queue, task=large) == "INVALID_ARGUMENT RD006"
    for batch, refusal in (
        ([], wrong),
        ([TASK, {}], f"{wrong} 1"),
        ([TASK, TASK, large], "INVALID_ARGUMENT RD006 2"),
        ([TASK] * 1001, "INVALID_ARGUMENT RD006"),
    ):
        assert call.refusal("SubmitMany", queue=queue, tasks=batch) == refusal
    huge = call.begin("Submit", queue=queue, task=TASK | {"payload": bytes(8 * 2**20)})
    assert huge.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    for data in (b"\xff", b"\x0a\x03\xf8\x07\x01"):  # no message, and a filter with a field 127
        assert call.refusal("ListDeadLetters", data=data) == wrong
    for fields in ({"filter": {"queue": ""}}, {"page_size": 1001}, {"page_token": "x"}):
        assert call.refusal("ListDeadLetters", **fields) == wrong
    assert call.refusal("StartRun", verb="redrive") == wrong
    assert call.refusal("Redrive", task_id=str(uuid4()), patch="[") == wrong
    assert call.refusal("GetTask") == wrong
    assert (count(site, queue), api.metric("rdq_server_body_bytes")) == (0, 0)
    assert len(call("SubmitMany", queue=queue, tasks=[TASK] * 1000).results) == 1000
    assert "a request failed" not in api.log


def test_the_requests_of_a_busy_connection_are_not_all_in_memory_at_once(stub, api):
    def peak_mib():
        status = Path(f"/proc/{api.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    call, data = stub("producer"), b"\xff" * 4 * 2**20
    assert call.refusal("Submit", data=data) == "INVALID_ARGUMENT RD002"
    before = peak_mib()
    calls = [call.begin("Submit", data=data) for _ in range(120)]
    assert {one.code() for one in calls} == {grpc.StatusCode.INVALID_ARGUMENT}
    assert peak_mib() - before < 300  # of 480; the allocator keeps some for each thread


def test_calls_that_are_cancelled_do_not_harm_the_others(stub, site, api):
    call, queue = stub("producer"), site.queue()
    calls = []
    for place in range(200):
        calls.append(call.begin("Submit", queue=queue, task=TASK))
        if place % 20 == 19:
            for leaving in calls[-20::2]:
                leaving.cancel()
    ids = [staying.result().task_id for staying in calls[1::2]]
    assert site.value("select count(*) from rdq.task where id = any (%s::uuid[])", ids) == 100
    assert '"level": "error"' not in api.log


def test_a_call_that_is_cancelled_while_its_token_is_checked_harms_nobody(stub, site, api):
    call, queue = stub("producer"), site.queue()
    waiting = "select count(*) from pg_locks where relation = 'rdq.token'::regclass and not granted"
    with site.db.transaction():
        site.db.execute("lock table rdq.token")
        leaving = call.begin("Submit", queue=queue, task=TASK)
        wait_until(lambda: site.value(waiting))
        leaving.cancel()
        HealthStub(api.channel).Check(HealthCheckRequest())  # arrives behind the cancellation
    assert call("Submit", queue=queue, task=TASK).task_id
    assert api.process.poll() is None


def test_a_call_that_ends_unread_is_recorded_as_cancelled_and_an_empty_one_as_invalid(stub, api):
    def recorded():
        lines = [json.loads(line) for line in api.log.splitlines() if ".RevertRun" in line]
        return [line["status"] for line in lines]

    metadata, ended, before = stub("operator").metadata, threading.Event(), len(recorded())
    method = api.channel.stream_unary(f"/{SERVICE.full_name}/RevertRun")
    leaving = method.future(iter(ended.wait, True), metadata=metadata)
    empty = method.future(iter([]), metadata=metadata)  # behind the other, which so has arrived
    assert empty.code() == grpc.StatusCode.INVALID_ARGUMENT
    leaving.cancel()
    ended.set()
    wait_until(lambda: len(recorded()) == before + 2)
    assert recorded()[before:] == ["INVALID_ARGUMENT", "CANCELLED"]


def test_dead_letters_are_listed_in_pages_and_redriven(stub, site):
    call, queue = stub("producer", "operator", "inspector"), site.queue()
    ids = [one.task_id for one in call("SubmitMany", queue=queue, tasks=[DEAD] * 5).results]
    where = {"queue": queue, "error_class": "PERMANENT", "error_type": "Card*"}
    first = call("ListDeadLetters", filter=where, page_size=3)
    last = call("ListDeadLetters", filter=where, page_token=first.next_page_token)
    assert sorted(one.task_id for one in [*first.dead_letters, *last.dead_letters]) == sorted(ids)
    assert (len(first.dead_letters), last.next_page_token) == (3, "")

    assert call.refusal("Redrive", task_id=ids[0], if_life=1).startswith("FAILED_PRECONDITION")
    task = call("Redrive", task_id=ids[0], patch='{"n": 12345678901234567890}', if_life=0)
    assert (task.status, task.redrive_count) == (task.PENDING, 1)
    call("Redrive", task_id=ids[1], payload=b"", reason="empty")
    patched, emptied = (site.value("select payload from rdq.payload(%s)", one) for one in ids[:2])
    assert (json.loads(patched), emptied) == ({"n": 12345678901234567890}, b"")

    where["until"] = site.value("select now()")
    preview = call("PreviewRun", verb="redrive", filter=where)
    assert (preview.matched, len(preview.groups)) == (3, 1)
    how = {"slow_start": False, "spread": timedelta(seconds=1), "request_id": "k"}
    started, again = (call("StartRun", verb="redrive", filter=where, options=how) for _ in range(2))
    assert (started.matched, started.run_id) == (3, again.run_id)
    assert started.options["per_second"] == 3


def test_an_edit_says_what_becomes_of_a_checkpoint_and_no_ids_select_nothing(stub, site):
    call, queue = stub("producer", "operator"), site.queue()
    one, other = (stuck(site.db, queue) for _ in range(2))
    edit = {"task_id": str(one), "patch": '{"n": 1}'}
    assert call.refusal("Redrive", **edit).startswith("FAILED_PRECONDITION")
    call("Redrive", **edit, clear_checkpoint=True)
    no_ids = {"queue": queue, "task_ids": {}}
    assert call.refusal("StartRun", verb="purge", filter=no_ids).startswith("INVALID_ARGUMENT")
    how = {"patch": '{"n": 1}', "keep_checkpoint": True, "expired": True}
    assert call("StartRun", verb="redrive", filter={"queue": queue}, options=how).done == 1
    kept = [site.value("select count(*) from rdq.checkpoint(%s)", task) for task in (one, other)]
    assert kept == [0, 1]


def test_a_request_must_arrive_in_time_and_health_follows_the_database(site):
    with site.serve(*LISTEN, "--client-timeout", "5") as api, connect(api) as channel:
        check = HealthStub(channel).Check
        wait_until(lambda: check(HealthCheckRequest(service=SERVICE.full_name)).status == SERVING)
        token, ended = site.token(site.role("producer")), threading.Event()
        submit = channel.stream_unary(f"/{SERVICE.full_name}/Submit")
        late = submit.future(iter(ended.wait, True), metadata=Stub(channel, token).metadata)
        assert "within 5 seconds" in late.exception(LONGEST_SECONDS).details()
        ended.set()
        site.value("select rdq.revoke_access(%s, 'server')", site.login)
        try:
            wait_until(lambda: check(HealthCheckRequest()).status == NOT_SERVING)
            assert Stub(channel, token).refusal("GetTask") == "UNAVAILABLE NOT_READY"
        finally:
            site.value("select rdq.grant_access(%s, 'server')", site.login)


def test_over_tls_a_shutdown_finishes_the_open_call(site, tmp_path):
    authority, pem, queue = trustme.CA(), str(tmp_path / "pem"), site.queue()
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    with (
        site.serve(*LISTEN, "--tls-cert", pem, "--tls-key", pem) as api,
        connect(api, grpc.ssl_channel_credentials(authority.cert_pem.bytes())) as channel,
    ):
        assert api.grpc_url.startswith("grpcs://")
        call, held = Stub(channel, site.token(site.role("producer"))), threading.Event()
        health = (one.status for one in HealthStub(channel).Watch(HealthCheckRequest()))
        assert SERVING in health
        request = GetMessageClass(SERVICE.methods_by_name["Submit"].input_type)

        def slowly():
            held.wait()
            yield request(queue=queue, task=TASK).SerializeToString()

        submit = channel.stream_unary(f"/{SERVICE.full_name}/Submit")
        open_call = submit.future(slowly(), metadata=call.metadata)
        call("Submit", queue=queue, task=TASK)  # on the same connection, so the other has arrived
        api.process.terminate()
        assert next(health) == NOT_SERVING
        held.set()
        assert open_call.code() == grpc.StatusCode.OK
        assert api.process.wait(LONGEST_SECONDS) == 0
        assert count(site, queue) == 2
        assert {json.loads(line)["level"] for line in api.log.splitlines()} == {"info"}, api.log


def test_the_command_explains_a_taken_port_a_bad_address_and_a_missing_extra(api):
    for before, address, message in (
        ("", api.address, "Address already in use"),
        ("", "9090", "--grpc-listen takes an address like"),
        ("sys.modules['grpc'] = None;", "127.0.0.1:0", install_command("grpc")),
    ):
        code = f"import sys; {before} from rdq_server.command import main; main()"
        options = ["--dsn", api.site.login_dsn, "--listen", "127.0.0.1:0", "--grpc-listen", address]
        command = [sys.executable, "-c", code, *options]
        done = subprocess.run(command, capture_output=True, text=True)
        assert (done.returncode, message in done.stderr) == (1, True), done.stderr


def test_grpcurl_types_the_guide_by_reflection(stub, site, api):
    site.value("select rdq.create_queue('payments')")
    [script] = blocks("docs/guides/http.md", "bash")
    command = ["bash", "-c", script.replace("127.0.0.1:9090", api.address)]
    env = PATH | {"SHOP": stub("producer").token}
    answers = [json.loads(run(*command, env=env)) for _ in range(2)]
    assert [answer["outcome"] for answer in answers] == ["NEW", "KNOWN"]
    payload = site.value("select payload from rdq.task where id = %s", answers[0]["taskId"])
    assert payload == b'{"order": 43}'
    cancel = {"verb": "cancel", "filter": {"queue": "payments", "states": {"values": ["waiting"]}}}
    preview = (
        f"grpcurl -plaintext -H \"authorization: Bearer $ONCALL\" -d '{json.dumps(cancel)}'"
        f" {api.address} rdq.v1.TaskService/PreviewRun"
    )
    previewed = run("bash", "-c", preview, env=PATH | {"ONCALL": stub("operator").token})
    assert json.loads(previewed)["states"] == {"waiting": "1"}
    refused = subprocess.run(command, env=PATH, capture_output=True, text=True).stderr
    assert "Code: Unauthenticated" in refused
    assert '"reason": "UNAUTHENTICATED"' in refused
    listed = run("grpcurl", "-plaintext", api.address, "list", env=PATH).split()
    assert {SERVICE.full_name, "grpc.health.v1.Health"} <= {*listed}


@pytest.mark.timeout(900)
def test_a_generated_go_client_submits_and_reads_the_code_of_an_error(stub, site, api, tmp_path):
    folder = shutil.copytree(Path(__file__).with_name("client"), tmp_path / "client")
    # Without -trimpath, the name of the folder would keep Go from using its cache.
    run("go", "build", "-trimpath", "-o", "bin/", "tool", cwd=folder)
    options = [
        option
        for plugin in ("go", "go-grpc")
        for option in (
            f"--plugin=bin/protoc-gen-{plugin}",
            f"--{plugin}_out=module=client,Mrdq/v1/rdq.proto=client/rdqv1:.",
        )
    ]
    run(*PROTOC, *options, cwd=folder)
    arguments = api.address, stub("producer", "viewer").token, site.queue()
    printed = run("go", "run", "-trimpath", ".", *arguments, cwd=folder)
    assert printed == "NEW KNOWN PENDING\nAlreadyExists RD011\n"


def test_a_submitted_failure_names_its_cause(stub, site):
    call, queue = stub("producer"), site.queue()
    for message in ("no funds", "the card has expired"):
        failure = {"type": "E", "message": message, "error_class": "PERMANENT", "cause": "declined"}
        call("Submit", queue=queue, task={"handler": "h", "error": failure})
    causes = "select count(distinct fingerprint) from rdq.dead where queue = %s"
    assert site.value(causes, queue) == 1
