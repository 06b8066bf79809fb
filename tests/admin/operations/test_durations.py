"""One table of durations, to which the readers in SQL and in Python are both held."""

from datetime import timedelta

import psycopg
import pytest
from click.testing import CliRunner
from psycopg.types.json import Jsonb

from rdq_admin.cli import main
from rdq_admin.operations.parsing import times

DAY = 86400
SECONDS = {
    **dict.fromkeys(("90", "90s", "90 S", " 90\u00a0seconds ", "1m30s", "1M30S", "0:01:30"), 90),
    **dict.fromkeys(("1h30m", "1H30M", "1.5h", "1 hour, 30 minutes", "30 min 1 hour"), 5400),
    **dict.fromkeys(("01:30:00", "1:30", "PT90M", "pt1h30m", "@ 1 hour 30 mins", "+90 min"), 5400),
    **dict.fromkeys(("1 day 02:00:00", "1 2:00:00", "P1DT2H", "1d2h", "2 days -22:00:00"), 93600),
    **dict.fromkeys(("6 months", "6 mons", "P6M", "0.5 years"), 180 * DAY),
    **dict.fromkeys(("1 year", "12 months", "P1Y", "8766:00:00"), 365.25 * DAY),
    **dict.fromkeys(("250ms", "250 MS", ".25 s", "00:00:00.25", "250000 us"), 0.25),
    "6m": 360,
    "1 hour and 30 minutes": 5400,
    "'10 seconds'": 10,
    "1w2d": 9 * DAY,
    "1 year 2 mons 3 days": 428.25 * DAY,
    "1 century": 36525 * DAY,
    "0": 0,
}
REFUSED = {
    **dict.fromkeys(("1,5 hours", "1,500 s", "PT1,5H", "0,5"), "comma"),
    **dict.fromkeys(("6M", "6 M", "1.5M", "1Y6M", "1y 6m", "6m 3d", "1d 6M"), "minutes or months"),
    **dict.fromkeys(("1h30", "1 hour 30", "1 day 5", "2m30.5", "P6", "PT1H30"), "no unit"),
    **dict.fromkeys(
        ("", "h", "P", "5-10 minutes", "1h-2h", "1 000 s", "1:30 min", "1:30.5", "1:75", "1.2.3s"),
        "needs a unit",
    ),
    **dict.fromkeys(("1-2", "2 fortnights", "1 hour ago", "1:30:456s", "1s" * 101), "needs a unit"),
}


def stored(db, typed):
    db.execute("select rdq.create_queue('q', %s)", [Jsonb({"keep_succeeded": typed})])
    [(kept,)] = db.execute("select extract(epoch from keep_succeeded)::float8 from rdq.queues")
    return kept


def test_a_duration_means_the_same_in_sql_and_in_python(db):
    assert {typed: stored(db, typed) for typed in SECONDS} == SECONDS
    assert {typed: times.seconds(typed) for typed in SECONDS} == SECONDS


def test_an_ambiguous_duration_is_refused_with_its_cause_in_sql_and_in_python(db):
    for typed, cause in REFUSED.items():
        with pytest.raises(psycopg.Error, match=cause) as refusal:
            stored(db, typed)
        assert refusal.value.sqlstate == "RD002"
        with pytest.raises(ValueError, match=cause):
            times.seconds(typed)


@pytest.mark.parametrize("style", ["postgres", "postgres_verbose", "sql_standard", "iso_8601"])
def test_an_interval_that_postgresql_has_written_is_read_back(db, style):
    db.execute("select set_config('intervalstyle', %s, false)", [style])
    for interval in ("1.5 s", "90 minutes", "1 day 2 hours", "400 days"):
        query = "select i::text, extract(epoch from i)::float8 from (select %s::interval) t (i)"
        [(written, seconds)] = db.execute(query, [interval])
        assert stored(db, written) == seconds


@pytest.mark.parametrize("settings", [{"ladder": ["1h30"]}, {"breaker": {"cooldown": "1m30"}}])
def test_durations_within_a_setting_have_the_same_reader(db, settings):
    with pytest.raises(psycopg.Error, match="the last number has no unit"):
        db.execute("select rdq.create_queue('q', %s)", [Jsonb(settings)])


def test_an_ambiguous_retry_after_asks_for_nothing(db):
    assert db.execute("""select rdq._parse_retry_after('"1,5 hours"')""").fetchone() == (None,)


def test_the_timeout_of_an_endpoint_in_the_file_has_the_same_reader(rdq, db, tmp_path):
    file = tmp_path / "rdq.toml"
    text = '[queues.q]\n[endpoints.q.h]\nurl = "https://example.com/"\ntimeout = "{}"'
    file.write_text(text.format("1m30"))
    said = rdq("apply", "--config", file, exits=1).output
    assert 'endpoints.q.h.timeout: timeout "1m30" is not an interval: the last number' in said
    file.write_text(text.format("1min30s"))
    rdq("apply", "--config", file)
    assert db.execute("select timeout from rdq.endpoints").fetchone() == (timedelta(seconds=90),)


def test_a_purge_until_6m_deletes_nothing(rdq, dead):
    dead.letters()
    assert "minutes or months" in rdq("dlq", "purge", "--until", "6M", "--yes", exits=2).output
    assert dead.count() == 1


def test_the_options_of_the_runner_take_durations(tmp_path):
    file = tmp_path / "rdq.toml"
    file.write_text('[runner]\ngrace = "PT2M"')
    words = ["--queue", "q", "--lease", "90s", "--poll-interval", "2.5", "--config", str(file)]
    given = main.commands["run"].make_context("run", words, main.make_context("", ["run"])).params
    assert (given["lease"], given["poll_interval"], given["grace"]) == (90, 2.5, 120)
    for typed, cause in {"1h30": "no unit", "nan": "not a number", "1ms": "range"}.items():
        assert cause in CliRunner().invoke(main, ["run", "--queue", "q", "--lease", typed]).output
