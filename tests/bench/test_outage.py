"""The workload `outage` computes the ladders as they are documented, and takes rdq through one."""

from collections.abc import Iterator
from datetime import timedelta
from random import Random
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from bench.figures import Figures, Sample
from bench.outage import clock, picture, report
from bench.outage.ladders import GRAPHILE_WORKER, RIVER, SIDEKIQ, Ladder
from bench.outage.story import HOUR, MINUTE, Fate, Outage, Result
from bench.outage.worker import live_through
from bench.workloads.outage import NAME, RECOVER, SETTINGS, Variant
from tests.conftest import Connection

DAY = 24 * HOUR


@pytest.fixture
def own_database(server: Connection, server_dsn: str) -> Iterator[str]:
    """A database that no other test gets afterwards, since its clock is replaced."""
    name = f"outage_{uuid4().hex}"
    server.execute(f"create database {name} template template0".encode())
    yield make_conninfo(server_dsn, dbname=name)
    server.execute(f"drop database {name} with (force)".encode())


def test_graphile_workers_attempts_come_when_its_manual_says() -> None:
    tenth = timedelta(hours=3, minutes=33, seconds=37.308).total_seconds()
    last = timedelta(hours=95, minutes=20, seconds=14.295).total_seconds()
    for end, failed_calls in [(tenth - 1, 9), (last - 1, 24)]:
        fate = GRAPHILE_WORKER.fate(0, end, Random(0))
        assert (fate.failed_calls, fate.wait) == (failed_calls, pytest.approx(1, abs=0.001))
    assert GRAPHILE_WORKER.fate(0, last + 1, Random(0)) == Fate(25, None)


@pytest.mark.parametrize(
    ("ladder", "failure", "least", "most"),
    [(RIVER, 1, 0.9, 1.1), (RIVER, 3, 72.9, 89.1), (SIDEKIQ, 1, 15, 24), (SIDEKIQ, 4, 96, 135)],
)
def test_a_delay_varies_within_its_jitter(
    ladder: Ladder, failure: int, least: float, most: float
) -> None:
    random = Random(0)
    delays = [ladder.delay(failure, random) for _ in range(2000)]
    assert (min(delays), max(delays)) == pytest.approx((least, most), rel=0.002)


@pytest.mark.parametrize(("ladder", "attempts"), [(RIVER, 25), (SIDEKIQ, 26)])
def test_river_and_sidekiq_give_up_after_about_three_weeks(ladder: Ladder, attempts: int) -> None:
    assert ladder.fate(0, 18 * DAY, Random(0)).wait is not None
    assert ladder.fate(0, 23 * DAY, Random(0)) == Fate(attempts, None)


def test_the_dead_count_for_the_calls_and_not_for_the_waits() -> None:
    # Tasks arrive at 50, 150, 250 and 350, and their third attempts are 260 seconds later.
    ladder = Ladder("even", 3, lambda *_: 130)
    assert ladder.result(Outage(tasks=4, gap=100)) == Result(
        dead=0.25, failed_calls=(3 + 2 + 2 + 1) / 4, median_wait=80, longest_wait=110
    )


def test_the_break_even_lies_between_two_measured_gaps() -> None:
    assert report.break_even({60: 9, 5: -4, 30: 1}) == 25
    assert report.break_even({5: -4, 30: -1}) is None


def test_the_report_marks_what_is_computed(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(picture, "write", lambda *_: None)  # matplotlib is slow to import
    extra = {"dead": 1 / 576, "failed_calls": 9, "median_wait": 30, "longest_wait": 90}
    run = Figures(tasks=576, seconds=1, server_cpu=1, client_cpu=1, wal=1, extra=extra)
    variant = str(Variant(48, 5, 503, RECOVER))
    sample = Sample(
        workload=NAME, variant=variant, contender="rdq", version="1", pair=0, load=0, figures=run
    )

    report.write(tmp_path, [sample])

    text = (tmp_path / "outage.md").read_text(encoding="utf-8")
    assert "down for 48 hours, and a task arrives every 5 minutes" in text
    assert "| rdq with recover, 503 | 0.2 % | 30 s | 1.5 min | 9.0 |" in text
    assert text.count("(defaults, computed) | 0 % |") == 3


def test_recover_delivers_the_tasks_that_an_outage_has_killed(own_database: str) -> None:
    clock.install(own_database)
    with psycopg.connect(own_database, autocommit=True) as db:
        fates = live_through(db, Outage(tasks=3, gap=15 * MINUTE), 502, SETTINGS[RECOVER])
        [(deaths,)] = db.execute("select sum(deaths) from rdq.death_count")
        [(messages, seconds)] = db.execute(
            """
            select count(distinct message), extract(epoch from max(finished_at) - min(finished_at))
            from rdq.attempt where outcome = 'FAILED'"""
        )
    result = Result.of(fates)
    assert deaths >= 2
    assert messages == 3
    assert 30 * MINUTE < seconds < 38 * MINUTE
    assert result.dead == 0
    assert fates[0].failed_calls > 5  # its own five attempts, and a probe
    assert result.longest_wait is not None
    assert result.longest_wait < 10 * MINUTE
