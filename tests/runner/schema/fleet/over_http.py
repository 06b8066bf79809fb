"""The worker behind the server in test_fleet.py. Its arguments are the server's URL and a token."""

import base64
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from threading import Thread
from typing import Any

import httpx

url, token = sys.argv[1:]
client = httpx.Client(timeout=None, trust_env=False)
calls = ThreadPoolExecutor(10)


def post(path: str, **body: object) -> Any:
    headers = {"Authorization": f"Bearer {token}"}
    response = client.post(f"{url}/v1/{path}", json=body, headers=headers)
    assert response.is_success, response.text
    return response.json() if response.content else None


def work(task: dict[str, Any]) -> None:
    def ask(verb: str, **body: object) -> Any:
        return post(f"tasks/{task['task_id']}/{verb}", claim_token=task["claim_token"], **body)

    checkpoint = ask("load-checkpoint")["checkpoint"] or 0
    ask("save-checkpoint", checkpoint=checkpoint + 1)
    receiver = base64.b64decode(task["payload_base64"]).decode()
    call = calls.submit(client.get, f"{receiver}?{checkpoint}")
    while wait([call], timeout=1).not_done:
        post("heartbeats", tasks=[{key: task[key] for key in ("task_id", "claim_token")}])
    if (response := call.result()).is_success:
        ask("complete")
    else:
        ask("fail", type="E", **{"class": "TRANSIENT" if response.is_server_error else "PERMANENT"})


while True:
    for task in post("claims", queues=["http"], runner="http", wait=1)["tasks"]:
        Thread(target=work, args=[task]).start()
