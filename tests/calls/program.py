"""A way in whose application is a program on an SDK, from ``ways/programs/``.

The program reads jobs, each a line of JSON, and starts its application anew for each. That spares
the start of a JVM. If the job has `orders`, it makes their calls, and prints a list of what the
callers were told. Otherwise it works until the next line arrives, and prints an empty list.
"""

import json
import subprocess
from abc import abstractmethod
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from psycopg.conninfo import conninfo_to_dict

from tests.calls.way import Way
from tests.sdks.support import pg_variables, variables_of

PROGRAMS = Path(__file__).parent / "ways/programs"
_processes = {}


class Program(Way):
    queue = "payments"

    @abstractmethod
    def build(self, folders):
        """Build the program with pytest's `tmp_path_factory`, and return its command."""

    def url(self, variables):
        """Return the URL of the database that these PG variables name."""
        parts = {"PGPASSWORD": ""} | {name: quote(part, "") for name, part in variables.items()}
        return "postgresql://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(parts)

    def call(self, orders):
        with self._job(orders=orders) as process:
            return json.loads(process.stdout.readline())

    @contextmanager
    def work(self):
        with self._job() as process:
            yield
            print(file=process.stdin, flush=True)
            assert json.loads(process.stdout.readline()) == []

    @contextmanager
    def _job(self, **job):
        process = _processes.pop(self.name, None) or self._start()
        with self._variables() as variables:
            job |= {
                "database": self.url(variables),
                "partner": self.partner_url,
                "timeout": int(self.timeout),
                "isNextRelease": self.is_next_release,
                "holdsConnections": self.holds_connections,
            }
            try:
                print(json.dumps(job), file=process.stdin, flush=True)
                yield process
            except BaseException:
                process.kill()
                raise
        _processes[self.name] = process

    @contextmanager
    def _variables(self):
        if conninfo_to_dict(self.dsn).get("host") == "127.0.0.1":
            yield {"PGPORT": "5432"} | variables_of(self.dsn)
        else:
            with pg_variables(self.dsn) as variables:
                yield variables

    def _start(self):
        command = self.build(self.request.getfixturevalue("tmp_path_factory"))
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, encoding="utf-8")
        self.request.config.add_cleanup(process.communicate)
        self.request.config.add_cleanup(process.kill)
        return process
