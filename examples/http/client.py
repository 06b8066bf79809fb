"""Submits, claims, fails, lists and redrives a task, with nothing but Python's own library."""

import json
import os
from urllib.error import HTTPError
from urllib.request import HTTPRedirectHandler, Request, build_opener


class NoRedirects(HTTPRedirectHandler):
    """Makes a redirect an error. urllib would follow it, and turn a POST into a GET."""

    def redirect_request(self, *_: object) -> None:
        return None


opener = build_opener(NoRedirects)


def call(path, body=None):
    """POST the body, or GET if there is none."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(os.environ["RDQ_URL"] + path, data, {"Content-Type": "application/json"})
    request.add_unredirected_header("Authorization", f"Bearer {os.environ['RDQ_TOKEN']}")
    try:
        with opener.open(request, timeout=40) as response:
            return json.load(response)
    except HTTPError as error:
        raise SystemExit(f"{error.code}: {error.read().decode()}") from None


submitted = call("/v1/queues/trial/tasks", {"handler": "charge", "payload": {"order": 42}})
print("submitted:", submitted["outcome"])

for task in call("/v1/claims", {"queues": ["trial"], "runner": "python", "wait": 25})["tasks"]:
    print("claimed:", task["handler"])
    failure = {"error_type": "CardExpired", "error_class": "PERMANENT"}
    report = {"claim_token": task["claim_token"], **failure}
    print("failed:", call(f"/v1/tasks/{task['task_id']}/fail", report)["status"])

for letter in call("/v1/dead-letters?queue=trial")["items"]:
    print("listed:", letter["error_type"])
    redriven = call(f"/v1/tasks/{letter['task_id']}/redrive", {"reason": "a new card"})
    print("redriven:", redriven["status"])
