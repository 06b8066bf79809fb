"""Dead letters that real frameworks wrote: Spring AMQP, and Celery on RabbitMQ and on Redis."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from types import ModuleType

import celery
import psycopg
import pytest

from tests.brokers import rabbits
from tests.brokers.intakes import PATIENCE, Letters
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.in_process import in_process
from tests.support.waiting import wait_until
from tools.brokers.java import java, running
from tools.brokers.redis import Redis

pytestmark = pytest.mark.timeout(900)
driver, rabbitmq = rabbits.driver, rabbits.rabbitmq
BASE = "rdq_brokers.celery:Task"
SHOP = "tests.brokers.celery_shop"


class Shop:
    """A real Celery worker with a child process, and a client that knows its tasks by name."""

    def __init__(self, folder: Path, dsn: str, broker: str, queue: str, **variables: str) -> None:
        self.folder = folder
        self.app = celery.Celery(broker=broker, backend=variables.get("BACKEND"))
        self.app.conf.task_default_queue = queue
        self._processes: list[subprocess.Popen] = []
        given = {"BROKER": broker, "QUEUE": queue, **variables}
        self._variables = {"RDQ_DSN": dsn, "SHOP": str(folder)}
        self._variables |= {f"SHOP_{name}": value for name, value in given.items()}
        (folder / "journal").touch()
        quiet = ("--without-mingle", "--without-gossip", "--without-heartbeat")
        self.start(
            "celery",
            "--app",
            SHOP,
            "worker",
            f"--concurrency={variables.get('CONCURRENCY', '1')}",
            "--pool",
            variables.get("POOL", "prefork"),
            *quiet,
        )

    @property
    def journal(self) -> list[str]:
        return (self.folder / "journal").read_text().splitlines()

    @property
    def log(self) -> str:
        return (self.folder / "shop.log").read_text()

    def start(self, *command: str) -> None:
        with (self.folder / "shop.log").open("a") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", *command],
                cwd=ROOT,
                env=os.environ | self._variables,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        self._processes.append(process)

    def close(self) -> None:
        for process in self._processes:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        self.app.close()
        print(self.log[-5000:])  # pytest shows it if the test has failed


def on_rabbitmq(driver, folder, dsn, **variables) -> Shop:
    url, exchanges = driver.node.url, {"DLX": driver.dlx, "EXCHANGE": driver.exchange}
    shop = Shop(folder, dsn, url, driver.destination, **exchanges, **variables)
    route = {"exchange": driver.exchange, "exchange_type": "topic", "routing_key": "order.paid"}
    shop.app.conf.task_queues = {driver.destination: {**route, "no_declare": True}}
    return shop


def test_spring_amqps_republisher_gives_exception_stack_and_origin(
    driver, intake, letters, tmp_path
):
    driver.call("queue_bind", driver.dlq, driver.dlx, "error.#")
    fix, log = tmp_path / "fixed", tmp_path / "spring.log"
    plain = driver.declare(f"{driver.destination}.plain")
    arguments = [driver.node.url, driver.dlx, str(fix), driver.destination, plain]
    letters.alter(max_attempts=1)
    with running([*java("frameworks"), "SpringAmqpConsumer", *arguments], log):
        driver.publish(rabbits.encoded(message_id="1001"), b"order 1001")
        intake(window="1 hour")
        [letter] = letters.wait_for_dead(1)
        assert (letter.handler, letter.error_type, letter.message) == (
            driver.destination,
            "java.lang.IllegalStateException",
            "no rate for NOK",
        )
        assert "at SpringAmqpConsumer.charge(" in letters.history(letter.task_id)[0].stack

        letters.send_back()
        letters.wait_for("DEAD", letter.task_id, seconds=PATIENCE)
        assert (letters.count(), letters.outcomes(letter.task_id)) == (1, ["FAILED"] * 2)
        fix.touch()
        letters.send_back()
        wait_until(lambda: "charged order 1001 from order.paid" in log.read_text(), PATIENCE)

        # By default it writes no stack, and so no type. The default exchange tells the queue.
        fix.unlink()
        driver.publish(rabbits.encoded(), b"order 1002", "", plain)
        [letter] = letters.wait_for_dead(1)
        assert (letter.handler, letter.message) == (plain, "no rate for NOK")


def test_an_unchanged_celery_worker_is_a_source_and_its_retries_keep_the_marker(
    driver, intake, letters, database, tmp_path
):
    letters.alter(max_attempts=1)
    with closing(on_rabbitmq(driver, tmp_path, database)) as shop:
        shop.app.send_task("shop.Charge", [1001], {"currency": "NOK"})
        shop.app.send_task("shop.flaky")
        intake(window="1 hour")
        dead = {letter.message: letter for letter in letters.wait_for_dead(2)}
        assert sorted(dead) == ["shop.Charge", "shop.flaky"]
        causes = {(letter.handler, letter.error_type) for letter in dead.values()}
        assert causes == {(driver.destination, "rejected")}
        assert {letter.task_id.version for letter in dead.values()} == {5}

        (tmp_path / "fixed").touch()
        letters.send_back()
        flaky = dead["shop.flaky"].task_id
        letters.wait_for("DEAD", flaky, seconds=PATIENCE)
        assert (letters.count(), letters.outcomes(flaky)) == (2, ["FAILED"] * 2)
        assert "still not" in shop.log
        wait_until(lambda: shop.journal == ["try 1001"] * 3, PATIENCE)


def test_the_task_base_requeues_while_the_database_is_down_and_spares_the_exchange(
    driver, own_server, tmp_path
):
    with psycopg.connect(own_server.dsn(), autocommit=True) as db:
        Letters(db)
    own_server.stop("immediate")
    with closing(on_rabbitmq(driver, tmp_path, own_server.dsn(), BASE=BASE)) as shop:
        shop.app.send_task("shop.flaky")
        wait_until(lambda: "failure not stored" in shop.log, PATIENCE)
        own_server.start()
        with psycopg.connect(own_server.dsn(), autocommit=True) as db:
            [letter] = Letters(db).wait_for_dead(1)
        assert (letter.error_type, letter.message) == ("ValueError", "not yet")
        # The worker has settled the first message when it has run the second.
        shop.app.send_task("shop.receipt", [0])
        wait_until(lambda: shop.journal, PATIENCE)
        assert driver.waiting(driver.dlq) == 0


def test_the_guides_app_has_a_handler_for_its_task(monkeypatch):
    app, handlers = blocks("docs/guides/celery.md", "python")
    shop = ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(app, vars(shop))
    names = {"__name__": "shop_handlers"}
    exec(handlers, names)
    assert "shop.charge" in list(names["handlers"])


def test_celery_on_redis_has_tracebacks_and_a_redrive_goes_on_with_the_chain(
    letters, database, tmp_path
):
    letters.alter(max_attempts=1)
    with ExitStack() as life:
        url = life.enter_context(Redis()).url
        shop = Shop(tmp_path, database, url, "orders", BASE=BASE, BACKEND=url)
        life.callback(shop.close)
        charge = shop.app.signature("shop.Charge", [1001], {"currency": "NOK"})
        result = (charge | shop.app.signature("shop.receipt")).delay()
        for name in ("shop.done", "shop.flaky", "shop.crash", "shop.hang"):
            shop.app.send_task(name)
        dead = {letter.handler: letter for letter in letters.wait_for_dead(4)}
        assert {name: each.error_type.rpartition(".")[2] for name, each in dead.items()} == {
            "shop.charge": "KeyError",
            "shop.flaky": "ValueError",
            "shop.crash": "WorkerLostError",
            "shop.hang": "TimeLimitExceeded",
        }
        assert shop.journal == ["try 1001"] * 2
        task_id, flaky = dead["shop.charge"].task_id, dead["shop.flaky"].task_id
        assert "return order * rates[currency]" in letters.history(task_id)[0].stack
        query = "select payload, headers from rdq.task where id = %s"
        payload, headers = letters.db.execute(query, [task_id]).fetchone()
        assert json.loads(payload)["kwargs"] == {"currency": "NOK"}
        assert headers == {"celery_id": result.parent.id, "routing_key": "orders"}

        shop.start("rdq_runner", "run", "--queue=q", f"--handlers={SHOP}:handlers")
        letters.send_back(task_id)
        letters.wait_for("DEAD", task_id, seconds=PATIENCE)
        assert [attempt.error_type for attempt in letters.history(task_id)] == ["KeyError"] * 2
        assert "return order * rates[currency]" in letters.history(task_id)[1].stack

        (tmp_path / "fixed").touch()
        letters.send_back(task_id, flaky)
        letters.wait_for("SUCCEEDED", task_id, seconds=PATIENCE)
        wait_until(lambda: "receipt 2002" in shop.journal, PATIENCE)
        assert shop.app.AsyncResult(result.parent.id).result == 2002
        letters.wait_for("DEAD", flaky, seconds=PATIENCE)
        assert (letters.history(flaky)[1].message, letters.count()) == ("once more", 4)
        result.forget()


def test_a_time_limit_under_gevent_is_kept_and_a_redrive_repeats_no_error_callback(
    letters, database, tmp_path
):
    letters.alter(max_attempts=2)
    with (
        Redis() as redis,
        closing(Shop(tmp_path, database, redis.url, "orders", BASE=BASE, POOL="gevent")) as shop,
    ):
        shop.start("rdq_runner", "run", "--queue=q", f"--handlers={SHOP}:handlers")
        shop.app.send_task("shop.hang")
        shop.app.send_task("shop.flaky", link_error=shop.app.signature("shop.refund"))
        dead = {letter.handler: letter.task_id for letter in letters.wait_for_dead(2)}
        letters.send_back(dead["shop.flaky"])
        letters.wait_for_dead(2)
        assert (sorted(dead), shop.journal) == (["shop.flaky", "shop.hang"], ["refund"])


def test_what_celery_gave_up_in_an_outage_is_delivered_with_its_workers_setup(
    letters, db, database, tmp_path
):
    letters.alter(recover={"every": "1 second"})
    [limit] = blocks("docs/guides/celery.md", "sh", "Limit the rate")
    for line in limit.replace(" celery ", " q ").replace("shop.charge", "shop.ship").splitlines():
        done = in_process(*line.split()[1:], "--dsn", database)
        assert done.returncode == 0, done.stderr
    with (
        Redis() as redis,
        closing(Shop(tmp_path, database, redis.url, "orders", BASE=BASE)) as shop,
    ):
        for order in range(3):
            shop.app.send_task("shop.ship", [order], expires=3600)
        shop.app.send_task("shop.Charge", [1001, "NOK"])
        shop.app.send_task("shop.flaky")
        for name in ("shop.crash", "shop.hang"):
            shop.app.send_task(name, retries=1)
        letters.wait_for_dead(7)
        permanent = db.execute("select handler from rdq.dead where reason = 'PERMANENT'")
        left = {name for (name,) in permanent}
        assert left == {"shop.flaky", "shop.crash", "shop.hang"}
        assert db.execute("select count(life_deadline) from rdq.attempt").fetchone() == (3,)
        [warning] = [line for line in shop.log.splitlines() if "will not keep" in line]
        assert "shop.other" in warning

        shop.start("rdq_runner", "run", "--queue=q", f"--handlers={SHOP}:handlers")
        probed = "select count(distinct error_type) = 2 from rdq.attempt where extra is not null"
        wait_until(lambda: db.execute(probed).fetchone()[0], PATIENCE)
        (tmp_path / "fixed").touch()
        undone = "select handler from rdq.tasks where status <> 'SUCCEEDED'"
        wait_until(lambda: {name for (name,) in db.execute(undone)} == left, PATIENCE)
        shipped = [f"shipped {order}" for order in range(3)]
        wait_until(lambda: sorted(x for x in shop.journal if "shipped" in x) == shipped, PATIENCE)
        shortest_gap = """
            select min(gap) from (
              select started_at - lag(started_at) over (order by started_at) as gap
              from rdq.attempt a join rdq.task t on t.id = a.task_id where t.handler = 'shop.ship'
            ) a
        """
        assert db.execute(shortest_gap).fetchone()[0].total_seconds() > 0.49


@pytest.mark.parametrize(
    ("pool", "protocol"), [("prefork", 2), ("threads", 2), ("solo", 1), ("gevent", 1)]
)
def test_a_letter_has_the_arguments_that_were_sent_whatever_the_task_did_to_them(
    pool, protocol, letters, database, tmp_path
):
    settings = {"BASE": BASE, "POOL": pool, "PROTOCOL": str(protocol)}
    users = [1, 2, 3, 4, 5]
    with (
        Redis() as redis,
        closing(Shop(tmp_path, database, redis.url, "orders", **settings)) as shop,
    ):
        shop.app.conf.task_protocol = protocol
        for ending in ("at once", "autoretry", "retry", "new call"):
            shop.app.send_task("shop.notify", [ending, users], {"lists": {"cc": users}})
        letters.wait_for_dead(4)
    calls = [*map(json.loads, letters.payloads())]
    assert {c["args"][0]: (c["args"][1], c["kwargs"]["lists"]["cc"]) for c in calls} == {
        "at once": (users, users),
        "autoretry": (users, users),
        "retry": (users, users),
        "anew": ([9], [9]),
    }
    assert "retry 2 2" in shop.journal  # Celery's own retries still get the changes
    assert b"rdq_first_call" not in b"".join(letters.payloads())


def test_a_redriven_task_that_replaces_itself_runs_each_later_step_once(
    letters, database, tmp_path
):
    letters.alter(max_attempts=1)
    parts = {"task": "a", "chain": "ab", "group": "ab", "chord": "abc"}
    expected = [f"{shape} {part} after 0" for shape in parts for part in parts[shape]]
    expected += [f"{shape} next after {[1, 1] if shape == 'group' else 1}" for shape in parts]
    with ExitStack() as life:
        url = life.enter_context(Redis()).url
        shop = Shop(tmp_path, database, url, "orders", BASE=BASE, BACKEND=url)
        life.callback(shop.close)
        for shape in (*parts, "retry"):
            rest = [shop.app.signature("shop.step", [f"{shape} next"])]
            shop.app.send_task("shop.split", [shape], chain=rest).forget()
        letters.wait_for_dead(5)
        (tmp_path / "fixed").touch()
        letters.send_back()
        shop.start("rdq_runner", "run", "--queue=q", f"--handlers={SHOP}:handlers")
        ended = "select from rdq.tasks where status in ('SUCCEEDED', 'DEAD')"
        wait_until(lambda: letters.db.execute(ended).rowcount == 5, PATIENCE)
        wait_until(lambda: len(shop.journal) >= len(expected), PATIENCE)
        # The worker has run whatever else was sent when it has run this.
        shop.app.send_task("shop.receipt", [0], ignore_result=True)
        wait_until(lambda: "receipt 0" in shop.journal, PATIENCE)
    assert sorted(shop.journal) == sorted([*expected, "receipt 0"])
    assert [letter.error_type for letter in letters.dead()] == ["celery.exceptions.Retry"]


def test_a_redriven_task_has_its_request_and_no_old_connection_of_django(tmp_path):
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}
    (tmp_path / "settings.py").write_text(f"DATABASES = dict(default={database})")
    program = """
import types, celery, django.db, rdq_brokers.celery
class Own(rdq_brokers.celery.Task):
    def __call__(self): return super().__call__()
app = celery.Celery(broker="memory://")
@app.task(name="use", base=Own, bind=True)
def use(task):
    print(task.request.id, task.request.called_directly, django.db.connection.connection)
    django.db.connection.cursor()
run = rdq_brokers.celery.handlers(app)["use"]
kept = vars(app).pop("_fixups")  # a private name may go
call = b'{"task": "use", "id": "7", "args": [], "kwargs": {}}'
for _ in range(2):
    run(types.SimpleNamespace(payload=call, content_type="application/json"))
"""
    variables = os.environ | {"DJANGO_SETTINGS_MODULE": "settings"}
    said = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, env=variables)
    assert said == b"7 False None\n" * 2


def test_only_an_argument_that_a_task_lacks_is_left_to_a_newer_runner():
    program = """
import json, types, celery, rdq_brokers.celery
from rdq_runner.tasks.deploys import may_be_newer
class Own(rdq_brokers.celery.Task):
    def __call__(self, *args, tenant=None, **kwargs): return super().__call__(*args, **kwargs)
app = celery.Celery(broker="memory://")
@app.task(name="use", base=Own, bind=True, autoretry_for=[Exception])
def use(task, order): len(order)
run = rdq_brokers.celery.handlers(app)["use"]
for args, name in [([""], "new"), (["", 2], ""), ([], "new"), ([""], "tenant"), ([7], "tenant")]:
    call = json.dumps(dict(task="use", id="7", args=args, kwargs={name: 1} if name else {}))
    try:
        run(types.SimpleNamespace(payload=call, content_type="application/json", handler="use"))
        print("done")
    except Exception as error:
        print("released" if may_be_newer(error) else type(error).__name__)
"""
    said = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert said.split() == ["released", "released", "TypeError", "done", "TypeError"]


def test_a_task_can_wait_for_the_commit_of_django():
    program = f"""
import celery, django.conf, django.db.transaction
database = dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")
django.conf.settings.configure(DATABASES=dict(default=database))
app = celery.Celery(task_cls="{BASE}", broker="memory://", task_always_eager=True)
@app.task
def say(word): print(word)
with django.db.transaction.atomic():
    say.delay_on_commit("after")
    print("before")
"""
    assert subprocess.check_output([sys.executable, "-c", program]) == b"before\nafter\n"
