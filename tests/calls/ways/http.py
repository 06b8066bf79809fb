"""An application that has only rdq-server, both to submit its failed calls and to work on them."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from copy import deepcopy
from typing import ClassVar
from urllib.error import HTTPError
from uuid import uuid4

from tests.calls import charges
from tests.calls.way import DONE, STORED, Way
from tests.support.waiting import LONGEST_SECONDS


def class_of(error):
    """The table of error classes in the concepts."""
    if isinstance(error, HTTPError):
        return "TRANSIENT" if error.code == 503 else "AMBIGUOUS"
    is_refused = isinstance(getattr(error, "reason", None), ConnectionRefusedError)
    return "TRANSIENT" if is_refused else "AMBIGUOUS"


class Http(Way):
    name = "http"
    cannot: ClassVar = {
        "a_successful_call_opens_no_connection": "No code of rdq runs until a failure is posted.",
        "a_deploy_kills_nothing": "The worker is the application's own, and rdq reads no payload.",
    }

    def __init__(self, request, dsn, partner_url):
        # One server serves all rows, so they use its database.
        api = request.getfixturevalue("api")
        super().__init__(request, api.site.dsn, partner_url)
        api.site.reconnect()  # an earlier row may have ended every session
        self.queue = api.site.queue()
        self.client = api.client("producer", "worker")

    def ask(self, path, **body):
        deadline = time.monotonic() + LONGEST_SECONDS
        while True:
            answer = self.client.post(f"/v1/{path}", json=body)
            if answer.status_code != 503 or time.monotonic() > deadline:
                return answer.raise_for_status().json()
            time.sleep(int(answer.headers["Retry-After"]))

    def call(self, orders):
        with ThreadPoolExecutor(len(orders)) as threads:
            return [*threads.map(self._call, orders)]

    def _call(self, order):
        task = {"handler": "charge", "payload": order, "task_id": str(uuid4())}
        try:
            charges.post(self.partner_url, self.timeout, task["task_id"], **deepcopy(order))
        except OSError as error:
            failure = {"type": type(error).__name__, "class": class_of(error)}
            answer = self.ask(f"queues/{self.queue}/tasks", **task, error=failure)
            return STORED if answer["outcome"] in ("new", "known") else answer["outcome"]
        return DONE

    @contextmanager
    def work(self):
        with ThreadPoolExecutor(1) as thread:
            worker = thread.submit(self._work, stop := threading.Event())
            try:
                yield
            finally:
                stop.set()
                worker.result()

    def _work(self, stop):
        while not stop.wait(0.02):
            for task in self.ask("claims", queues=[self.queue], runner="w", wait=0)["tasks"]:
                path, claim = f"tasks/{task['task_id']}", {"claim_token": task["claim_token"]}
                try:
                    charges.post(self.partner_url, self.timeout, task["task_id"], **task["payload"])
                except OSError as error:
                    self.ask(f"{path}/fail", **claim, error_type="E", error_class=class_of(error))
                else:
                    self.ask(f"{path}/complete", **claim)


WAYS = [Http]
