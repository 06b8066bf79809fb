"""The files of deploy/ pass their linters, and agree with the program that they run."""

import os
import re
import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from rdq_runner.runner import JOIN_SECONDS, REPORT_SECONDS
from rdq_server import command
from rdq_server.http.serving import DRAIN_SECONDS
from tests.deploy.conftest import DEPLOY, manifests
from tests.support.command_tree import EVERYTHING, parse
from tests.support.commands import ROOT

BIN: Final = Path(sys.executable).parent
UNIT: Final = DEPLOY / "systemd/rdq-runner.service"
COMPOSE: Final = DEPLOY / "compose/compose.yaml"
SERVICES: Final = yaml.safe_load(COMPOSE.read_text())["services"]
WORKLOADS: Final = ("runner.yaml", "exporter.yaml", "migrate.yaml")


def lint(tool: str, *arguments: str | Path) -> str:
    """Run a linter that must succeed, and return what it printed."""
    program = shutil.which(tool, path=f"{BIN}{os.pathsep}{os.environ['PATH']}")
    if program is None:
        pytest.skip(f"{tool} is not installed")
    done = subprocess.run([program, *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def pod(name: str) -> Any:
    """Return the specification of the pods in a file."""
    return manifests(name)[0]["spec"]["template"]["spec"]


@pytest.mark.parametrize("name", ["Dockerfile", "handlers.Dockerfile"])
def test_a_dockerfile_passes_hadolint(name: str) -> None:
    assert lint("hadolint", DEPLOY / name) == ""


def test_the_image_is_built_from_everything_that_the_wheel_needs() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    needed = project["tool"]["hatch"]["build"]["targets"]["wheel"]["only-include"]
    assert {f"!{path}" for path in needed} <= {*(ROOT / ".dockerignore").read_text().split()}


@pytest.mark.parametrize("name", [UNIT.name, "rdq-server.service"])
def test_systemd_has_no_complaint_about_the_unit(name: str, tmp_path: Path) -> None:
    unit = tmp_path / name
    unit.write_text(UNIT.with_name(name).read_text().replace("/opt/rdq/bin", str(BIN)))
    # A misspelt setting is only a warning.
    assert name not in lint("systemd-analyze", "verify", unit)


def test_the_manifests_fit_the_schema_of_kubernetes() -> None:
    files = (*WORKLOADS, "server.yaml")
    said = lint("kubernetes-validate", "--strict", *(DEPLOY / "kubernetes" / n for n in files))
    assert said.count(" passed ") == sum(len(manifests(name)) for name in files)


def test_the_route_leads_to_the_service_without_a_timeout_and_hides_the_metrics() -> None:
    [route], [_, service, _] = manifests("route.yaml"), manifests("server.yaml")
    hidden, passed = route["spec"]["rules"]
    [port] = service["spec"]["ports"]
    assert passed["backendRefs"] == [{"name": service["metadata"]["name"], "port": port["port"]}]
    assert passed["timeouts"] == {"request": "0s"}
    assert "backendRefs" not in hidden
    assert {"/metrics", "/v1/metrics"} <= {match["path"]["value"] for match in hidden["matches"]}


def test_the_compose_file_fits_its_schema() -> None:
    lint("check-jsonschema", "--builtin-schema", "vendor.compose-spec", COMPOSE)


def test_prometheus_accepts_its_configuration_and_the_alerts(tmp_path: Path) -> None:
    for mount in SERVICES["prometheus"]["volumes"]:
        shutil.copy(COMPOSE.parent / mount.partition(":")[0], tmp_path)
    assert "rules found" in lint("promtool", "check", "config", tmp_path / "prometheus.yml")


def test_compose_uses_files_and_commands_that_exist() -> None:
    for service in SERVICES.values():
        for mount in service.get("volumes", []):
            assert not mount.startswith(".") or (COMPOSE.parent / mount.split(":")[0]).is_file()
        if "build" in service:
            parse(service["command"])
    assert "charge" in runpy.run_path(str(COMPOSE.with_name("handlers.py")))["handlers"]


def test_the_image_with_handlers_keeps_the_user() -> None:
    *_, user = (DEPLOY / "handlers.Dockerfile").read_text().splitlines()
    assert user in (DEPLOY / "Dockerfile").read_text().splitlines()


@pytest.mark.parametrize("name", WORKLOADS)
def test_a_pod_sets_only_variables_that_its_command_reads(name: str) -> None:
    [container] = pod(name)["containers"]
    known = {option.envvar for option in EVERYTHING[tuple(container["args"])].params}
    assert {variable["name"] for variable in container["env"]} <= known


def test_nothing_kills_a_runner_before_it_has_reported() -> None:
    [grace] = [option.default for option in EVERYTHING["run",].params if option.name == "grace"]
    limits = [
        pod("runner.yaml")["terminationGracePeriodSeconds"],
        SERVICES["runner"]["stop_grace_period"].removesuffix("s"),
        re.findall(r"TimeoutStopSec=(\d+)", UNIT.read_text())[0],
    ]
    assert isinstance(grace, float)
    assert min(map(int, limits)) > JOIN_SECONDS + grace + REPORT_SECONDS


def test_a_server_gets_options_that_exist_and_time_to_finish_its_requests() -> None:
    unit = UNIT.with_name("rdq-server.service").read_text()
    [container] = pod("server.yaml")["containers"]
    for arguments in (container["args"], re.findall(r"ExecStart=\S+ (.*)", unit)[0].split()):
        command.main.make_context("rdq-server", arguments)
    pause = int(container["lifecycle"]["preStop"]["exec"]["command"][1])
    assert pod("server.yaml")["terminationGracePeriodSeconds"] > pause + DRAIN_SECONDS
    assert int(re.findall(r"TimeoutStopSec=(\d+)", unit)[0]) > DRAIN_SECONDS
