"""Dead letters of one cause go back to work, or a dry run looks at them."""

import time
from collections.abc import Sequence
from dataclasses import replace
from statistics import median
from typing import Final

from psycopg.types.json import Jsonb

from bench.case import Case, Miscounted, Options
from bench.contender import Connection, Redrives
from bench.contenders.rdq import FEW, QUEUE, Rdq
from bench.contenders.same_writes import SameWrites
from bench.figures import Figures
from bench.stage import Stage
from bench.tenfold import tenfold

TASKS: Final = 50_000
TICK_TASKS: Final = 1000
"""As many as ``rdq.upkeep`` sends."""
LARGE_BATCH: Final = 10_000
"""As many as the command line sends in one step."""
DRY_RUNS: Final = 5


def cases(options: Options) -> Sequence[Case]:
    """All that are dead, in batches of a runner's tick, and in larger ones."""
    count = options.tasks or TASKS

    def case(batch: int) -> Case:
        def run(contender: Redrives, stage: Stage) -> Figures:
            with stage.session() as connection:
                _bury(contender, connection, count)
                return _redrive_all(contender, stage, connection, count, batch)

        return Case("redrive, bulk", f"{count:,} dead letters, {batch:,} a call", (Redrives,), run)

    return [case(TICK_TASKS), case(LARGE_BATCH)]


def dry_run(options: Options) -> Sequence[Case]:
    """Several previews of one database, which is slow to fill."""

    def run(rdq: Rdq, stage: Stage) -> Figures:
        with stage.session() as connection:
            count = _pile_up(rdq, connection, options.rows)
            stage.meter.begin(stage.name)
            _time_dry_run(connection, count)
            figures = stage.meter.end(count)
            seconds = median(_time_dry_run(connection, count) for _ in range(DRY_RUNS))
        return replace(figures, extra={"seconds": seconds})

    return [Case("redrive, dry run", f"{options.rows:,} dead letters", (Rdq,), run, once=True)]


def growth(options: Options) -> Sequence[Case]:
    """A dry run and a redrive, then both with ten times the dead letters."""
    tasks = options.tasks or TASKS

    def measure(rdq: Rdq, stage: Stage, times: int) -> Figures:
        with stage.session() as connection:
            count = _pile_up(rdq, connection, times * tasks)
            seconds = median(_time_dry_run(connection, count) for _ in range(DRY_RUNS))
            figures = _redrive_all(rdq, stage, connection, count, LARGE_BATCH)
        return replace(figures, extra={"time of a dry run": seconds})

    variant = f"{tasks:,} dead letters, then {10 * tasks:,}"
    return [tenfold("growth, redrive", variant, measure)]


def _bury(contender: Redrives, connection: Connection, count: int) -> None:
    """Have so many dead letters. In rdq's tables most are copies: dying outlasts the redrive."""
    if isinstance(contender, Rdq | SameWrites) and count % FEW == 0:
        Rdq().pile_up(connection, ["dead"], count)
    else:
        contender.bury(connection, count)


def _redrive_all(
    contender: Redrives, stage: Stage, connection: Connection, count: int, batch: int
) -> Figures:
    stage.meter.begin(stage.name)
    moved = contender.redrive_all(connection, batch)
    if moved != count:
        raise Miscounted(f"{moved} of {count} were redriven")
    return stage.meter.end(count)


def _pile_up(rdq: Rdq, connection: Connection, size: int) -> int:
    """Have about so many dead letters, vacuumed as old ones are; return how many."""
    rdq.pile_up(connection, ["dead"], size)
    connection.execute("vacuum analyze")
    [(count,)] = connection.execute("select count(*) from rdq.dead").fetchall()
    return int(count)


def _time_dry_run(connection: Connection, count: int) -> float:
    began = time.monotonic()
    [(matched, _, _)] = connection.execute(
        "select matched, groups, warnings from rdq.preview_run('redrive', %s)",
        [Jsonb({"queue": QUEUE})],
    ).fetchall()
    if matched != count:
        raise Miscounted(f"{matched} of {count} matched")
    return time.monotonic() - began
