"""Builds the workers, and runs each as a process."""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from proof.chaos.system import Plan, address
from proof.chaos.workload import QUEUES, QUICK, RECORDED
from tools import history

ROOT: Final = Path(__file__).parents[2]
SOURCES: Final = Path(__file__).with_name("workers")
QUICK_JVM: Final = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
QUICK_SLOTS: Final = 8
Command = Sequence[str | Path]


def execute(*command: str | Path, cwd: Path = ROOT) -> None:
    env = {**os.environ, "MAVEN_OPTS": " ".join([os.environ.get("MAVEN_OPTS", ""), *QUICK_JVM])}
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}")


def build(folder: Path) -> dict[str, tuple[Command, Path]]:
    """Return for each kind of worker its command and the folder to run it in."""
    released, java, node = folder / "released", folder / "java", folder / "typescript"
    released.mkdir(parents=True)
    history.unpack(history.LAST_RELEASE, released, *history.PRODUCT)
    (released / "proof").symlink_to(ROOT / "proof")

    execute("go", "build", "-o", folder / "checker", cwd=ROOT / "proof/checker")
    execute("go", "build", "-o", folder / "go", SOURCES / "worker.go", cwd=ROOT / "sdks/go")

    shutil.copytree(SOURCES, java)
    execute("mvn", "--batch-mode", "dependency:copy-dependencies", cwd=java)
    sdk = ":".join(f"{ROOT}/sdks/java/{part}/src/main/java" for part in ("client", "worker"))
    jars = ("-cp", "classes:target/dependency/*")
    options = (*(f"-J{option}" for option in QUICK_JVM), "-encoding", "UTF-8", "-d", "classes")
    execute("javac", *options, *jars, "-sourcepath", sdk, "Main.java", cwd=java)

    built = shutil.ignore_patterns("build", "dist", "node_modules")
    shutil.copytree(ROOT / "sdks/typescript", node, ignore=built)
    shutil.copy(SOURCES / "worker.mjs", node)
    execute("npm", "ci", "--prefer-offline", "--no-audit", cwd=node)
    execute("node_modules/.bin/tsc", "--noCheck", cwd=node)

    handlers = "--handlers=proof.chaos.workers.python"
    runner = (sys.executable, "-m", "rdq_runner", "run", handlers, "--log-level=warning")
    return {
        "python": (runner, ROOT),
        QUICK: ([sys.executable, "-m", "proof.chaos.workers.quick"], ROOT),
        "released": (runner, released),
        "go": ([folder / "go"], folder),
        "java": (["java", *QUICK_JVM, *jars, "Main"], java),
        "typescript": (["node", "worker.mjs"], node),
        "sql": ([sys.executable, "-m", "proof.chaos.workers.sql"], ROOT),
    }


@dataclass
class Worker:
    """Each of its processes has a name, a history and a log of its own."""

    kind: str
    command: Command
    cwd: Path
    plan: Plan
    port: int
    starts: int = 0

    def start(self) -> None:
        self.starts += 1
        self.name = f"{self.kind}-{self.starts}"
        queues = [queue for queue in QUEUES if queue not in (RECORDED, QUICK) or self.kind == "sql"]
        slots = max(4, int(self.plan.rate) // 25)
        if self.kind == QUICK:
            queues, slots = [QUICK], QUICK_SLOTS
        env = {name: os.environ[name] for name in os.environ if not name.startswith(("PG", "RDQ_"))}
        env |= {
            "HISTORY": str(self.plan.folder / f"history/{self.name}.jsonl"),
            "RDQ_NAME": self.name,
            "RDQ_QUEUES": " ".join(queues),
            "RDQ_CONCURRENCY": str(slots),
            "RDQ_DSN": address(self.port),
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.port),
            "PGUSER": "postgres",
        }
        with (self.plan.folder / f"logs/{self.name}.log").open("w") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.cwd, env=env, stdout=log, stderr=log
            )

    def kill(self) -> None:
        if self.starts:
            self.process.kill()
            self.process.wait()
