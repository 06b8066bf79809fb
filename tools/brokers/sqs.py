"""A stand-in for SQS on loopback: moto, behind a front that records requests and fills its gaps.

moto keeps its queues in memory, and the real SQS never restarts: it becomes unreachable, and keeps
its messages. So `stop` closes the port and leaves moto alone, while visibility timeouts run on.

The front also does two things that SQS does and moto does not. It names the queue that a dead
letter came from, and it confirms and drops a FIFO message whose deduplication id it has seen.
"""

import json
import os
import threading
import time
from collections.abc import Callable
from typing import Any, Self

import boto3
from moto.moto_server.werkzeug_app import create_backend_app
from moto.sqs.models import sqs_backends
from werkzeug import Request, Response
from werkzeug.serving import WSGIRequestHandler, make_server

REGION = "us-east-1"
ACCOUNT = "123456789012"
ARN = f"arn:aws:sqs:{REGION}:{ACCOUNT}:"
# For every process that uses boto3, so that none looks for real credentials or endpoints.
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "dummy-key-id",
    "AWS_SECRET_ACCESS_KEY": "dummy-secret-key",
    "AWS_DEFAULT_REGION": REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
}
JSON = "application/x-amz-json-1.0"

Json = dict[str, Any]
Answer = tuple[int, Json]


class _Quiet(WSGIRequestHandler):
    def log(self, *_: object) -> None:
        pass


class SQS:
    """Use it in a `with`, during which this process and its children have ENVIRONMENT."""

    def __init__(self) -> None:
        self.port = 0
        self.requests: list[tuple[str, Json]] = []
        # Answers in moto's place for an action, such as SendMessageBatch, to play a fault of SQS.
        self.instead: dict[str, Callable[[Json], Answer]] = {}
        self._moto = create_backend_app("sqs").test_client()
        # Nothing gets four days old here, and to find that out moto counts the whole queue for
        # each message that it delivers.
        sqs_backends[ACCOUNT][REGION].is_message_valid_based_on_retention_period = lambda *_: True
        # moto loses messages when two threads change a queue.
        self._turn = threading.Condition()
        self._first_queues: dict[str, str] = {}
        self._deduplication_ids: set[tuple[str, str]] = set()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        self._saved = {name: os.environ.pop(name) for name in list(os.environ) if "AWS_" in name}
        os.environ.update(ENVIRONMENT)
        self.start()
        self.client = boto3.Session().client("sqs", endpoint_url=self.url)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        for name in ENVIRONMENT:
            del os.environ[name]
        os.environ.update(self._saved)

    def start(self) -> None:
        application = Request.application(self._serve)
        self._server = make_server("127.0.0.1", self.port, application, True, 1, _Quiet)
        self.port = self._server.port
        self._thread = threading.Thread(target=self._server.serve_forever, args=[0.05], daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._server.shutdown()
        self._thread.join()

    def restart(self) -> None:
        self.stop()
        self.start()

    def _serve(self, request: Request) -> Response:
        action, body = request.headers["X-Amz-Target"].partition(".")[2], json.loads(request.data)
        if "dummy-key-id/" not in request.headers["Authorization"]:
            status, answer = 403, error("InvalidClientTokenId", "The security token is invalid.")
        else:
            with self._turn:
                self.requests.append((action, body))
                play = self.instead.get(action)
                status, answer = play(body) if play else self.answer(action, body)
        return Response(json.dumps(answer), status, content_type=JSON)

    def answer(self, action: str, body: Json) -> Answer:
        """Answer as SQS does when all is well."""
        queue = body.get("QueueUrl", "").rpartition("/")[2]
        if action == "ReceiveMessage":
            return self._receive(queue, body)
        dropped = []
        if action == "SendMessageBatch":
            dropped = [entry for entry in body["Entries"] if self._is_repeated(queue, entry)]
            body = {**body, "Entries": [e for e in body["Entries"] if e not in dropped]}
        status, answer = (200, {}) if dropped and not body["Entries"] else self._ask(action, body)
        if action.startswith("SendMessage") and status == 200:
            for sent in answer.get("Successful", [answer]):
                self._first_queues[sent.get("MessageId", "")] = queue
            answer.setdefault("Successful", []).extend({"Id": entry["Id"]} for entry in dropped)
            self._turn.notify_all()
        return status, answer

    def _is_repeated(self, queue: str, entry: Json) -> bool:
        key = queue, entry.get("MessageDeduplicationId", "")
        is_repeated = bool(key[1]) and key in self._deduplication_ids
        self._deduplication_ids.add(key)
        return is_repeated

    def _receive(self, queue: str, body: Json) -> Answer:
        deadline = time.monotonic() + body.get("WaitTimeSeconds", 0)
        while True:
            status, answer = self._ask("ReceiveMessage", {**body, "WaitTimeSeconds": 0})
            if answer.get("Messages") or status != 200 or time.monotonic() >= deadline:
                break
            self._turn.wait(0.2)
        for message in answer.get("Messages", []):
            first = self._first_queues[message["MessageId"]]
            if first != queue and "Attributes" in message:
                message["Attributes"]["DeadLetterQueueSourceArn"] = ARN + first
        return status, answer

    def _ask(self, action: str, body: Json) -> Answer:
        headers = {"X-Amz-Target": f"AmazonSQS.{action}", "Content-Type": JSON}
        response = self._moto.post("/", base_url=self.url, data=json.dumps(body), headers=headers)
        return response.status_code, json.loads(response.data or "{}")


def error(code: str, message: str) -> Json:
    return {"__type": f"com.amazonaws.sqs#{code}", "message": message}
