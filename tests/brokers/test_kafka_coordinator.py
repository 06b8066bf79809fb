"""The coordinator of a group moves in every rolling restart of Kafka, which crashes the library."""

import os
import signal
import weakref
from contextlib import closing, suppress
from pathlib import Path

import pytest
from confluent_kafka import KafkaException

from rdq_brokers.adapters.kafka.cluster import Cluster
from tests.brokers.intakes import PATIENCE
from tests.brokers.kafka_driver import KafkaDriver
from tests.runner.execution.test_children import is_alive
from tests.support.waiting import wait_until
from tools.brokers.kafka import Kafka
from tools.postgres import free_ports


@pytest.fixture
def driver():
    with Kafka() as kafka, closing(KafkaDriver(kafka)) as driver:
        yield driver


def children(pid):
    found = set()
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            found.update(map(int, (thread / "children").read_text().split()))
    return found


def test_a_coordinator_that_has_moved_is_an_error_and_no_crash(driver):
    driver.commit("billing", {1: 7})
    with closing(Cluster(driver.client)) as cluster:
        offsets = {"billing": {(driver.destination, 1): 7}, "größe\n": {}}
        assert cluster.commits(offsets) == offsets
        # So a single broker answers NOT_COORDINATOR.
        driver.admin.delete_topics(["__consumer_offsets"])["__consumer_offsets"].result()
        with pytest.raises((ConnectionError, KafkaException), match="coordinator"):
            wait_until(lambda: not cluster.commits(["billing"]), PATIENCE)


def test_no_request_outlives_the_close_to_expire_in_a_long_outage():
    nobody = {"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}", "log_level": 0}
    with closing(Cluster(nobody)) as cluster:
        client = weakref.ref(cluster._admin)
        with pytest.raises(ConnectionError):
            cluster.alive(["billing"])
    assert client() is None


def test_an_intake_outlives_that_crash_and_leaves_no_process_behind(driver, intake, letters):
    driver.dead_letter([driver.message(b"before")])
    running = intake()
    letters.wait_for_dead(1)
    [first] = wait_until(lambda: children(running.process.pid), PATIENCE)
    os.kill(first, signal.SIGSEGV)
    [second] = wait_until(lambda: children(running.process.pid) - {first}, PATIENCE)

    driver.dead_letter([driver.message(b"after")])
    letters.wait_for_dead(2)
    assert letters.payloads() == [b"after", b"before"]
    running.kill()
    wait_until(lambda: not is_alive(second), PATIENCE)
