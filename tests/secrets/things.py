"""Tasks and runs in each state, made when they are first named, with a real failure's error."""

from uuid import uuid4

from psycopg.types.json import Jsonb

from tests.secrets.marks import LANE, PAYLOADS, PLAIN
from tests.support.scenes import Scene

HANDLER = "sqlalchemy"
SLOWLY = {"per_second": 0.001, "slow_start": False}
FAILURE = """
select jsonb_build_object(
  'type', a.error_type, 'message', a.message, 'stack', rdq._stack(a), 'detail',
  (select detail from rdq.attempt where queue = a.queue and error_type = 'http.422' limit 1)
)
from rdq.attempt a join rdq.task t on t.id = a.task_id
where a.queue = %s and t.handler = %s limit 1"""


class Things(Scene):
    """Each method ``make_NAME`` makes the thing of that name. Routes' examples name them too."""

    def __init__(self, site, queue, role):
        self.site, self.queue, self.value = site, queue, site.value
        self.payload = PLAIN | PAYLOADS[queue]
        self.failure = site.value(FAILURE, queue, HANDLER)
        self.lasting = {"queue": queue, "handler": HANDLER, "lane": LANE, "role": role}
        self.lasting |= dict.fromkeys(("alike", "noted", "paused_queue"), queue)

    def __missing__(self, name):
        if name in self.lasting:
            return self.lasting[name]
        return self.setdefault(name, str(getattr(self, f"make_{name}")()))

    def submit(self, error_class=None, queue=None, lane=None):
        """Submit a task, which has failed if a class is given."""
        error = error_class and Jsonb(self.failure | {"class": error_class})
        submit = "select rdq.submit(%s, %s, %s, error => %s, lane => %s)"
        return self.value(submit, queue or self.queue, HANDLER, Jsonb(self.payload), error, lane)

    def claim(self, queue=None):
        """Claim all that is due; return the tokens by the ids of their tasks."""
        queue = queue or self.queue
        self.value("select rdq.resume_queue(%s)", queue)
        claim = "select task_id, claim_token from rdq.claim(array[%s], 'tester', 100, '1 hour')"
        return dict(self.site.db.execute(claim, [queue]).fetchall())

    def fail(self, claims, error_class):
        """Report a failure of each claim."""
        failures = [Jsonb(self.failure | {"class": error_class})] * len(claims)
        report = "select count(*) from rdq.report(%s, %s, %s)"
        self.value(report, list(claims), list(claims.values()), failures)

    def start(self, verb, count, options, **more):
        """Start a run on some new dead letters."""
        chosen = {"task_ids": [str(self.make_dead()) for _ in range(count)]} | more
        start = "select run_id from rdq.start_run(%s, %s, %s)"
        return self.value(start, verb, Jsonb(chosen), Jsonb(options))

    def make_waiting(self):
        return self.submit()

    def make_retrying(self):
        return self.submit("TRANSIENT")

    def make_dead(self):
        return self.submit("PERMANENT")

    def make_archived(self):
        self.value("select rdq.archive(%s)", task := self.make_dead())
        return task

    def make_running(self):
        self.value("select rdq.retry_now(%s)", task := self.make_retrying())
        self.value(
            "select rdq.save_checkpoint(%s, %s, %s)", task, self.claim()[task], Jsonb(self.payload)
        )
        return task

    def make_claim_token(self):
        return self.value("select claim_token from rdq.lease where task_id = %s", self["running"])

    def make_edited(self):
        task, patch = self.make_dead(), Jsonb({"card": self.payload["card"] + "0"})
        self.value("select rdq.redrive(%s, patch => %s)", task, patch)
        self.fail({task: self.claim()[task]}, "PERMANENT")
        return task

    def make_blocking(self):
        task = self.submit(queue=(strict := f"{self.queue}-strict"), lane=uuid4().hex)
        self.fail({task: self.claim(strict)[task]}, "PERMANENT")
        return task

    def make_presumed(self):
        task = self.submit(queue=(source := f"{self.queue}-source"))
        self.value("select rdq.complete(%s, %s)", task, self.claim(source)[task])
        presume = """update rdq.attempt set detail = '{"presumed": true}' where task_id = %s"""
        self.site.db.execute(presume, [task])
        return task

    def make_paused_lane(self):
        for error_class in "PERMANENT", "TRANSIENT":
            self.submit(error_class, lane=self.setdefault("paused_lane", uuid4().hex))
        self.value("select rdq.pause_lane(%s, %s)", self.queue, self["paused_lane"])
        return self["paused_lane"]

    def make_run(self):
        return self.start("redrive", 2, SLOWLY)

    def make_paused_run(self):
        self.value("select rdq.pause_run(%s)", run := self.make_run())
        return run

    def make_finished_run(self):
        return self.start("archive", 1, {})

    def make_fingerprint(self):
        return self.value("select fingerprint from rdq.dead where task_id = %s", self["dead"])

    def make_recovery(self):
        return self._recovery("resume")

    def make_stopped_recovery(self):
        return self._recovery("stop")

    def make_empty_queue(self):
        self.value("select rdq.create_queue(%s)", empty := f"{self.queue}-empty")
        return empty

    def make_declared_handler(self):
        declare = "select count(*) from rdq.declare_policies(%s, %s)"
        self.value(declare, [self.queue], Jsonb({"h": {"jitter": 0}}))
        return "h"

    def make_endpoint(self):
        return "receiver"

    def make_token_id(self):
        return self.site.token(self["role"]).split("_")[1]

    def make_envelopes(self):
        envelope = "rdq.envelope(%s) || jsonb_build_object('id', rdq.uuid_v7())"
        # Whoever imports a payload has seen it.
        plain = "select rdq.submit(%s, 'h', '{}', error => '{\"class\": \"PERMANENT\"}')"
        return self.value(f"select ({envelope})::text", self.value(plain, self.queue))

    def _recovery(self, verb):
        cause = self.lasting["outage"]
        self.value(f"select rdq.{verb}_recovery(%s, %s)", self.queue, cause)
        return cause
