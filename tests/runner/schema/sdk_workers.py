"""Builds the programs of fleet/ on the SDKs of a release. Each function returns a command."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.sdks.java_projects import Project, depending_on
from tests.sdks.support import GoSdk, run
from tests.support.documents import blocks
from tools import history
from tools.brokers.java import QUICK

PROGRAMS = Path(__file__).with_name("fleet")


def build_all(commit: str, folder: Path) -> dict[str, list[str]]:
    history.unpack(commit, folder, "sdks")
    with ThreadPoolExecutor() as pool:
        builds = {build.__name__: pool.submit(build, folder) for build in (go, java, typescript)}
    return {name: build.result() for name, build in builds.items()}


def go(checkout: Path) -> list[str]:
    (project := checkout / "go").mkdir()
    shutil.copy(PROGRAMS / "main.go", project)
    env = {"RDQ": str(checkout), **GoSdk.QUICK}
    run("sh", "-euc", blocks(GoSdk.PAGE, "sh")[0], cwd=project, env=env)
    return [str(project / "shop")]


def java(checkout: Path) -> list[str]:
    """The SDK is compiled with the program, so that Maven's local repository never has it."""
    project = checkout / "java"
    libraries = depending_on(
        "com.zaxxer:HikariCP:7.1.0",
        "org.postgresql:postgresql:42.7.15",
        "org.slf4j:slf4j-simple:2.0.20",
    )
    Project(libraries, [(PROGRAMS / "Main.java").read_text()]).write(project)
    for module in ("client", "worker"):
        sources = checkout / "sdks/java" / module / "src"
        shutil.copytree(sources, project / "src", dirs_exist_ok=True)
    goals, env = ("compile", "dependency:copy-dependencies"), {"MAVEN_OPTS": " ".join(QUICK)}
    run("mvn", "--quiet", "--batch-mode", *goals, cwd=project, env=env)
    return [
        "java",
        *QUICK,
        "-cp",
        f"{project}/target/classes:{project}/target/dependency/*",
        "Main",
    ]


def typescript(checkout: Path) -> list[str]:
    """The program lies in the SDK's package, which it can import by its name."""
    package = checkout / "sdks/typescript"
    run("npm", "ci", "--prefer-offline", "--no-audit", cwd=package)
    run("npm", "run", "build", cwd=package)
    return ["node", str(shutil.copy(PROGRAMS / "main.mjs", package))]
