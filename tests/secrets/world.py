"""A database in which the marks have gone everywhere that errors and payloads go."""

from contextlib import contextmanager

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.types.json import Jsonb

from tests.secrets.failures import fail_everywhere
from tests.secrets.marks import CAPABILITIES, HIDDEN, LANE, NEIGHBOUR, OPEN, PAYLOADS
from tests.secrets.things import HANDLER, Things
from tests.support.servers import PASSWORD
from tests.support.waiting import wait_until

REDACT = {
    HIDDEN: [f"$.{field}" for field in (*PAYLOADS[HIDDEN], "url", "sql")],
    OPEN: [],
}
SETTINGS = {
    "ladder": ["1 day"],
    "lane_max_running": 1000,
    "recover": {"every": "1 day"},
    "on_dead": {"queue": "alerts", "handler": "ticket"},
    "on_event": {"queue": "alerts", "handler": "chat"},
}
# A channel is a literal that some function gives to the one that notifies.
CHANNELS = r"""
select array_agg(distinct channel[1])
from pg_proc, regexp_matches(pg_get_functiondef(oid), '''(rdq_[a-z_]+)''', 'g') channel
where pronamespace = 'rdq'::regnamespace and prokind <> 'a'"""
# A failure may refer to an earlier one of its report, for all of it or for its stack.
RECORD = """
begin
  insert into public.reported
  select f.task_id, case jsonb_typeof(own) when 'object' then own else
    (own -> 1) || jsonb_build_object(
      'stack', replace(earlier ->> 'stack', earlier ->> 'message', own -> 1 ->> 'message')
    ) end
  from unnest(task_ids, failures) f (task_id, sent),
    coalesce(case jsonb_typeof(sent) when 'number' then failures[sent::integer] end, sent) own,
    coalesce(failures[(own -> 0)::integer]) earlier
  where jsonb_typeof(own) <> 'null';
"""
# Enough for a redrive to halt, and for an event about failing tasks.
CROWD = 12


class World:
    """`printed` has the output of each process, and `heard` the notifications that a stranger got.

    The table ``reported`` has the failures as the workers have sent them.
    """

    def __init__(self, site, folders):
        self.site = site
        self.roles = {capability: site.role(capability) for capability in CAPABILITIES}
        self.roles[NEIGHBOUR] = site.role("viewer")
        site.grant(self.roles[NEIGHBOUR], "admin", [f"{OPEN}*"])
        self._create_queues()
        with psycopg.connect(self.dsn_of(site.role()), autocommit=True) as stranger:
            for channel in site.value(CHANNELS):
                stranger.execute(f"listen {channel}")
            with self._recording():
                self.printed = fail_everywhere(site, folders)
            self.things = {queue: Things(site, queue, self.roles["server"]) for queue in PAYLOADS}
            for things in self.things.values():
                self._operate(things)
            stranger.execute("select")
            self.heard = [(each.channel, each.payload) for each in stranger.notifies(timeout=0)]

    def dsn_of(self, role):
        """Return how a role logs in."""
        return make_conninfo(self.site.dsn, user=role, password=PASSWORD)

    def _create_queues(self):
        create = "select rdq.create_queue(%s, %s)"
        self.site.value(create, "alerts", Jsonb({}))
        for queue, paths in REDACT.items():
            for suffix, more in (
                ("", SETTINGS),
                ("-strict", {"lane_order": "strict"}),
                ("-source", {}),
            ):
                self.site.value(create, queue + suffix, Jsonb({"redact": paths} | more))

    @contextmanager
    def _recording(self):
        db = self.site.db
        db.execute("create table reported (task_id uuid, failure jsonb)")
        db.execute("grant insert on reported to public")
        exchange = self.site.value("select pg_get_functiondef('rdq.exchange'::regproc)")
        db.execute(exchange.replace("\nbegin\n", RECORD, 1))
        yield
        db.execute(exchange)

    def _operate(self, things):
        """Do what an admin does in an outage, and note the tasks and runs that differ."""
        value, queue = self.site.value, things.queue
        halted = things.start("redrive", CROWD, {}, message=things.payload["card"])

        def has_halted():
            things.fail(things.claim(), "TRANSIENT")
            value("select rdq.tick()")
            return value("select state = 'HALTED' from rdq.run where run_id = %s", halted)

        wait_until(has_halted)
        for _ in range(CROWD):
            things.make_dead()
        self._open_breaker(things)
        self._take_in(things)
        value("select rdq.tick()")

        def task(handler, status):
            find = "select task_id from rdq.tasks where (queue, handler, status) = (%s, %s, %s)"
            return str(value(find, queue, handler, status))

        tasks = [things["edited"], task("receiver", "DEAD"), task("snooze", "PENDING")]
        things.lasting["tasks"] = [*tasks, task("httpx", "PENDING"), things["archived"]]
        things.lasting["runs"] = [str(halted), things["run"]]
        outage = "select fingerprint from rdq.recoveries(%s)"
        things.lasting["outage"] = value(outage, Jsonb({"queue": queue}))
        things.lasting["causes"] = [things["fingerprint"], things["outage"]]
        things.make_blocking()
        things.clear()

    def _open_breaker(self, things):
        breaker = Jsonb({"breaker": {"sample": 1, "cooldown": 3600}})
        self.site.value(
            "select rdq.alter_queue(%s, %s)", strict := f"{things.queue}-strict", breaker
        )
        things.submit(queue=strict, lane=LANE)
        things.fail(things.claim(strict), "TRANSIENT")

    def _take_in(self, things):
        source = f"{things.queue}-source"
        self.site.value("select rdq.source_seen(%s, 'kafka', false, '1 minute', '1 hour')", source)
        take_in = """
            select count(*) from rdq.take_in(
              %s, jsonb_build_array(%s || jsonb_build_object('id', rdq.uuid_v7())),
              array[convert_to(%s::text, 'UTF8')], array[convert_to(%s::text, 'UTF8')]
            )"""
        letter, payload = (
            Jsonb({"consumer": HANDLER, "error": things.failure}),
            Jsonb(things.payload),
        )
        self.site.value(take_in, source, letter, payload, payload)
