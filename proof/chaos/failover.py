"""Runs the workload through failovers: make chaos ARGS=--help."""

import json
import math
import signal
import sys
import tempfile
import time
from bisect import bisect
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Any

import click

from proof.chaos.patroni import Cluster
from proof.chaos.run import run
from proof.chaos.system import Plan

_POSITIVE = click.FloatRange(0, min_open=True)


def starts(history: Path) -> dict[str, list[float]]:
    """Return, by kind of worker, when it had the answer to a claim.

    The times in the tables would flatter: after them, the commit still waits for a standby.
    """
    found = defaultdict(list)
    for file in history.glob("*-*.jsonl"):
        with file.open() as lines:
            for line in lines:
                if ('"begin"' in line or '"claim"' in line) and line.endswith("\n"):
                    found[file.name.partition("-")[0]].append(json.loads(line)["end"] / 1e6)
    found["any worker"] = [at for times in found.values() for at in times]
    return {kind: sorted(times) for kind, times in sorted(found.items())}


def resumption(cluster: Cluster, history: Path) -> dict[str, list[float]]:
    """Return the seconds until claims resumed, from each promotion and from each fault."""
    promotions, claims = cluster.promotions(), starts(history)

    def following(times: list[float], moment: float) -> float:
        place = bisect(times, moment)
        return times[place] if place < len(times) else math.inf

    seconds = {
        # The runner of the checkout starts only after the upgrade.
        f"promotion, {kind}": [following(times, at) - at for at in promotions if at > times[0]]
        for kind, times in claims.items()
    }
    for at, fault in sorted(cluster.began, key=lambda each: each[1]):
        resumed = following(claims["any worker"], following(promotions, at))
        seconds.setdefault(f"{fault}, any worker", []).append(resumed - at)
    return {name: values for name, values in seconds.items() if values}


@click.command(context_settings={"show_default": True})
@click.option("--seed", default=Plan.seed, help="Decides the tasks and the faults.")
@click.option("--tasks", default=1_000_000, help="Submit at least this many tasks.")
@click.option("--rounds", default=7, help="Of all faults; each has 3 failovers and a switchover.")
@click.option("--rate", default=2000.0, type=_POSITIVE, help="Submits a second, at most.")
@click.option("--pause", default=5.0, type=_POSITIVE, help="Seconds between faults.")
@click.option("--asynchronous", is_flag=True, help="Report what lagging standbys lose.")
@click.option("--folder", type=Path, help="A new folder for history and logs.")
def main(folder: Path | None, asynchronous: bool, **options: Any) -> None:
    """Work under every kind of fault on three nodes under Patroni, and check the history."""
    if folder and folder.exists():
        raise click.UsageError(f"{folder} exists already")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    folder = (folder or Path(tempfile.mkdtemp(prefix="rdq-chaos-"))).resolve()
    plan, began = Plan(folder, seconds=0, **options), time.monotonic()
    print(f"seed {plan.seed}; history and logs are in {folder}", flush=True)
    with Cluster(folder / "cluster", synchronous=not asynchronous) as cluster:
        if "full disk" not in cluster.faults:
            print("NOT TESTED: a full disk, which needs the right to mount a tmpfs", flush=True)
        outcome = run(cluster, plan)

    print(
        f"{len(cluster.promotions())} promotions, {len(cluster.began)} of them planned, in"
        f" {(time.monotonic() - began) / 60:.1f} minutes; {cluster.cancelled} commits of submits"
        f" cancelled; {cluster.rebuilt} nodes rebuilt\n"
        f"\n{'seconds to the first claim from':34}count  median  longest"
    )
    for name, values in resumption(cluster, folder / "history").items():
        print(f"{name:34}{len(values):5}{median(values):8.1f}{max(values):9.1f}")
    print()
    if asynchronous:
        for rule, count in outcome.violations.items():
            print(f"asynchronous replication broke {rule} for {count:,} tasks")
            outcome.problems = [p for p in outcome.problems if not p.startswith(f"{rule}:")]
    summary = outcome.summary()
    print(summary.removesuffix("\nno rule is broken") if outcome.violations else summary)
    sys.exit(bool(outcome.problems))


if __name__ == "__main__":
    main()
