"""An rdq-server on the stage, and curl commands that are run exactly as they are shown."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import textwrap
from typing import Any

from psycopg.conninfo import make_conninfo

from tools.demo import screen
from tools.demo.stage import ROOT, NotAsTold, Stage

WIDTH = 80 - len(screen.INDENT)


def start_server(stage: Stage, login: str, keep: bool) -> str:
    """Return the address of a new server. It ends with the demo, unless it is to be kept."""
    if not shutil.which("curl"):
        raise SystemExit("this demo needs curl")
    dsn = make_conninfo(stage.variables["RDQ_DSN"], user=login)
    with stage.log.open("a") as log:
        server = subprocess.Popen(
            [sys.executable, "-m", "rdq_server", "--listen=127.0.0.1:0", "--no-console"],
            cwd=ROOT,
            env={k: v for k, v in os.environ.items() if k[:4] != "RDQ_"} | {"RDQ_DSN": dsn},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            process_group=0 if keep else stage.heir.pid,
        )
    stage.log.with_name("server.pid").write_text(str(server.pid))
    if not (server.stdout and (line := server.stdout.readline())):
        raise NotAsTold("rdq-server did not start")
    return line.split()[-1]


class Curl:
    """A shell that has the address of the API in $API, and a variable for each token."""

    def __init__(self, variables: dict[str, str]) -> None:
        self._environment = {"PATH": os.environ["PATH"], **variables}

    def __call__(self, command: str, fields: str = "") -> list[Any]:
        """Run a command, and return what it answers. With `fields`, show both."""
        return self.finish(self.start(command, seen=bool(fields)), fields)

    def start(self, command: str, seen: bool = True) -> subprocess.Popen[str]:
        """Start a command, and do not wait for its answer."""
        if seen:
            screen.show(command)
        return subprocess.Popen(
            command, shell=True, env=self._environment, stdout=subprocess.PIPE, text=True
        )

    def finish(self, process: subprocess.Popen[str], fields: str) -> list[Any]:
        """Return the items, tasks or lines of the answer, and show these fields of them."""
        answer, _ = process.communicate()
        if process.returncode:
            raise NotAsTold(f"curl ended with status {process.returncode}")
        lines = map(json.loads, answer.splitlines())
        found = [each for line in lines for each in line.get("items", line.get("tasks", [line]))]
        if not found or any(name not in each for each in found for name in fields.split()):
            raise NotAsTold(f"the server answered {answer}")
        if fields:
            screen.show("\n".join(_excerpt(each, fields.split()) for each in found))
        return found


def get(token: str, path: str) -> str:
    """Return the command for a GET. `token` is the name of a variable."""
    return f'curl -s "$API{path}" \\\n  --oauth2-bearer ${token}'


def post(token: str, path: str, body: dict[str, Any] | list[Any], key: str | None = None) -> str:
    """Return the command for a POST of JSON. A list is sent as NDJSON."""
    if isinstance(body, list):
        media, data = "x-ndjson", "\n      ".join(map(json.dumps, body))
    else:
        media, data = "json", _wrapped(body, " " * 7)
    lines = [f"{get(token, path)} -H 'Content-Type: application/{media}'"]
    if key:
        lines.append(f"-H 'Idempotency-Key: {key}'")
    return " \\\n  ".join([*lines, f"-d {shlex.quote(data)}"])


def _excerpt(answer: dict[str, Any], fields: list[str]) -> str:
    return "# " + _wrapped({name: answer[name] for name in fields}, "#  ")


def _wrapped(value: dict[str, Any], indent: str) -> str:
    """Write JSON, and break its lines only between members."""
    members = (json.dumps({name: each})[1:-1].replace(" ", "\xa0") for name, each in value.items())
    lines = textwrap.wrap(
        f"{{{', '.join(members)}}}",
        WIDTH - len(indent) - 1,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return f"\n{indent}".join(lines).replace("\xa0", " ")
