"""Lives through generated outages, and prints the worlds in which a property does not hold.

It uses the server that RDQ_TEST_DSN names, or else a private one, and exits with 1 if any fails.
"""

import argparse
import json
import sys
from contextlib import closing
from dataclasses import asdict
from pathlib import Path

from proof.outages import report
from proof.outages.databases import Databases
from proof.outages.judge import judge
from proof.outages.life import live
from proof.outages.world import draw
from tools.testbed import obtain


def seeds(text: str) -> list[int]:
    """Read seeds such as 1-100,108."""
    spans = (part.split("-") for part in text.split(","))
    return [seed for span in spans for seed in range(int(span[0]), int(span[-1]) + 1)]


def main() -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m proof.outages", description=__doc__)
    parser.add_argument("--seeds", type=seeds, default="1-20", help="such as 1-100,108")
    parser.add_argument(
        "--plain",
        action="store_true",
        help="without guards, joined changes, upgrades, pauses, redrives and ragged returns",
    )
    parser.add_argument("--release", metavar="COMMIT", help="test that commit's schema")
    parser.add_argument("--trace", action="store_true", help="print every call and message")
    parser.add_argument("--json", type=Path, metavar="FILE", help="append each world's figures")
    options = parser.parse_args()
    verdicts = []
    with obtain() as dsn, closing(Databases(dsn, options.release)) as databases:
        for seed in options.seeds:
            world = draw(seed, is_plain=options.plain)
            if options.release:
                world.upgrade_at = None
            verdicts.append(verdict := judge(life := live(world, databases)))
            if options.trace:
                print(report.trace(life))
            if verdict.faults or options.trace:
                print(report.finding(world, verdict), flush=True)
            if options.json:
                with options.json.open("a", encoding="utf-8") as file:
                    print(json.dumps({"seed": seed, **asdict(verdict)}), file=file)
    print(report.summary(verdicts))
    return int(any(verdict.faults for verdict in verdicts))


if __name__ == "__main__":
    sys.exit(main())
