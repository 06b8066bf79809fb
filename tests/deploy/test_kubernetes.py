"""The manual's kubectl commands, on a real API server with its controllers.

There is no kubelet, which would need a container engine. The test starts each pod's command as a
process, with the pod's variables, and tells the API server how that is doing.
"""

import json
import os
import secrets
import shutil
import subprocess
import sys
from base64 import b64decode
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_runner.testing.private_server import free_ports
from tests.deploy.conftest import DEPLOY
from tests.docs.test_shell import HANDLERS
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.waiting import wait_until

PATH = f"{Path(sys.executable).parent}:{ROOT}/build/kubernetes/bin:{os.environ['PATH']}"


class Cluster:
    def __init__(self, folder, stack):
        self._folder = folder
        self._stack = stack
        self._variables = {"PATH": PATH, "HOME": str(folder), "KUBECONFIG": str(folder / "config")}
        self._pods = {}

    def type(self, script):
        command = ["sh", "-ec", script]
        return subprocess.check_output(command, cwd=self._folder, env=self._variables, text=True)

    def start(self, command, **variables):
        process = subprocess.Popen(
            command.split(), cwd=self._folder, env=self._variables | variables
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def run_pods(self):
        """Do a kubelet's work once."""
        for pod in json.loads(self.type("kubectl get pods --output json"))["items"]:
            name, [container] = pod["metadata"]["name"], pod["spec"]["containers"]
            if name not in self._pods:
                variables = {each["name"]: self._value(each) for each in container["env"]}
                [port] = free_ports(1)
                variables |= {"RDQ_METRICS_ADDRESS": "127.0.0.1", "RDQ_METRICS_PORT": str(port)}
                command = " ".join(["rdq-runner", *container["args"]])
                self._pods[name] = self.start(command, **variables), port
            patch = json.dumps({"status": status_of(container, *self._pods[name])})
            self.type(f"kubectl patch pod {name} --subresource status --patch '{patch}'")

    def _value(self, variable):
        if "value" in variable:
            return variable["value"]
        source = variable["valueFrom"]["secretKeyRef"]
        secret = json.loads(self.type(f"kubectl get secret {source['name']} --output json"))
        return b64decode(secret["data"][source["key"]]).decode()


def status_of(container, process, port):
    if process.poll() is not None:
        assert process.returncode == 0
        return {"phase": "Succeeded"}
    ready = False
    if probe := container.get("readinessProbe"):
        with suppress(httpx.TransportError):
            url = f"http://127.0.0.1:{port}{probe['httpGet']['path']}"
            ready = httpx.get(url, trust_env=False).is_success
    return {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}


@pytest.fixture
def cluster(tmp_path):
    if not shutil.which("kube-apiserver", path=PATH):
        pytest.skip("kube-apiserver is not installed: run make kubernetes")
    etcd_port, port = free_ports(2)
    etcd, token = f"http://127.0.0.1:{etcd_port}", secrets.token_hex()
    with ExitStack() as stack:
        cluster = Cluster(tmp_path, stack)
        cluster.type(f"""
            openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out certificate \
              -subj /CN=test -addext subjectAltName=IP:127.0.0.1
            echo {token},test,test,system:masters >tokens
            kubectl config set-cluster test --server https://127.0.0.1:{port} \
              --certificate-authority certificate
            kubectl config set-credentials test --token {token}
            kubectl config set-context test --cluster test --user test
            kubectl config use-context test
            """)
        cluster.start(f"""
            etcd --listen-client-urls {etcd} --advertise-client-urls {etcd}
              --listen-peer-urls http://127.0.0.1:0 --log-level error
            """)
        cluster.start(f"""
            kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --secure-port {port}
              --advertise-address 127.0.0.1 --endpoint-reconciler-type none
              --tls-cert-file certificate --tls-private-key-file key --token-auth-file tokens
              --service-account-issuer test --service-account-key-file key
              --service-account-signing-key-file key
            """)
        wait_until(lambda: cluster.start("kubectl get --raw /readyz").wait() == 0)
        cluster.start("""
            kube-controller-manager --kubeconfig config --secure-port 0 --leader-elect=false
              --controllers serviceaccount,job,deployment,replicaset
            """)
        yield cluster


@pytest.mark.thorough(reason="large: it installs and starts the control plane of Kubernetes")
def test_the_commands_of_the_page_migrate_and_start_two_runners(
    cluster, database, db, role, tmp_path
):
    worker = role()
    db.execute("select rdq.create_queue('payments')")
    grant = "select rdq.grant_access(%s, unnest(array['worker', 'viewer']), '{payments}')"
    db.execute(grant, [conninfo_to_dict(worker)["options"].removeprefix("-c role=")])
    (tmp_path / "rdq.env").write_text(f"owner={database}\nworker={worker}\n")
    (tmp_path / "deploy").symlink_to(DEPLOY)
    (tmp_path / "myapp").mkdir()
    (tmp_path / "myapp/handlers.py").write_text(HANDLERS)

    [script] = blocks("docs/operate/deploy.md", "sh", "Kubernetes")
    for line in script.splitlines():
        kubectl = cluster.start(line)
        wait_until(lambda kubectl=kubectl: kubectl.poll() is not None or cluster.run_pods())
        assert kubectl.returncode == 0, line

    runners = "select queues from rdq.runners where alive"
    wait_until(lambda: db.execute(runners).fetchall() == [(["payments"],)] * 2)
