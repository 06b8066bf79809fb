"""A complete rdq worker that speaks only HTTP, with nothing but Python's standard library.

    RDQ_URL=http://127.0.0.1:8080 RDQ_TOKEN=rdq_... RDQ_QUEUES=payments python worker.py

It follows docs/reference/workers.md, and runs one task at a time. Start as many as you need.
"""

import json
import logging
import os
import signal
import socket
import threading
import time
import traceback
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import datetime
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import HTTPRedirectHandler, Request, build_opener
from uuid import uuid4

URL = os.environ["RDQ_URL"]
HEADERS = {"Authorization": f"Bearer {os.environ['RDQ_TOKEN']}", "Content-Type": "application/json"}
ME = {"runner": f"{socket.gethostname()}:{os.getpid()}", "queues": os.environ["RDQ_QUEUES"].split()}
WAIT_SECONDS = 5  # an idle worker needs up to this long to stop

stopping = threading.Event()


class NoRedirects(HTTPRedirectHandler):
    """Makes a redirect an error. urllib would follow it, and turn a POST into a GET."""

    def redirect_request(self, *_: object) -> None:
        return None


opener = build_opener(NoRedirects)


def fetch(payload: bytes) -> None:
    with opener.open(payload.decode()) as response:
        body = response.read().decode(errors="replace")
    if body != "ok":
        raise RuntimeError(body)


HANDLERS = {"fetch": fetch}


def post(path, body, timeout=WAIT_SECONDS + 15):
    """Return the answer. If the request has to be repeated, pause and return None."""
    request = Request(f"{URL}/v1{path}", json.dumps(body).encode(), HEADERS)
    try:
        with opener.open(request, timeout=timeout) as response:
            return json.load(response)
    except (OSError, HTTPException, ValueError) as error:
        if isinstance(error, HTTPError) and path.startswith("/tasks") and error.code in (404, 409):
            return {"stale": True}
        logging.warning("POST %s has failed: %s", path, error)
    time.sleep(0.5)
    return None


def insist(path, body):
    while not post(path, body):
        pass


def storable(text):
    """Replace what PostgreSQL refuses, and keep the request within the server's limit."""
    return text[:65536].replace("\0", "\ufffd").encode(errors="replace").decode()


def run(task):
    """Run the handler in a thread, renew the lease meanwhile, and return the report."""
    held = {"task_id": task["task_id"], "claim_token": task["claim_token"]}
    start, end = (datetime.fromisoformat(task[key]) for key in ("claimed_at", "lease_expires_at"))
    with ThreadPoolExecutor(1) as thread:
        attempt = thread.submit(HANDLERS[task["handler"]], b64decode(task["payload_base64"]))
        pause = 0.1  # if the claim was repeated, a part of the lease has passed already
        while wait([attempt], pause).not_done:
            pause = min((end - start).total_seconds() / 3, 10)
            # A thread cannot be stopped. If we have lost its task, its report will be stale.
            post("/heartbeats", {**ME, "tasks": [held]}, timeout=pause)
    if (error := attempt.exception()) is None:
        return held
    stack = "".join(traceback.format_exception(error))
    texts = {"type": type(error).__name__, "message": str(error), "stack": stack}
    return {**held, "failure": {key: storable(text) for key, text in texts.items()}}


def release(task, reason, delay):
    body = {"claim_token": task["claim_token"], "reason": reason, "delay": delay}
    insist(f"/tasks/{task['task_id']}/release", body)


def work():
    reports, request_id, has_started = [], str(uuid4()), False
    while not stopping.is_set():
        turn = {**ME, "reports": reports, "request_id": request_id, "wait": WAIT_SECONDS}
        if not (answer := post("/claims", {**turn, "skip_refused": has_started})):
            continue
        reports, has_started = [], True
        for refused in answer.get("refused_queues", []):
            logging.warning("a queue is not served: %s", refused["message"])
        for task in answer["tasks"]:
            request_id = str(uuid4())
            if stopping.is_set():
                release(task, "the worker is stopping", delay=0)
            elif task["handler"] not in HANDLERS:
                release(task, "unknown handler", delay=60)
            else:
                reports.append(run(task))
    if reports:
        insist("/reports", {"reports": reports})


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    work()
