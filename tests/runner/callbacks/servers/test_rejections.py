"""With real servers and default settings, every answer decides its attempt."""

import random
import sys
from pathlib import Path

import pytest

from tests.runner.callbacks.egress.conftest import AUTHORITY, SERVER, _reserved_port, _running
from tests.support.waiting import wait_until

HERE = Path(__file__).parent
JARS = Path("/usr/share/java")
TASKS = 1000
REJECTIONS = ("400", "404", "405", "414", "422")


def tomcat(folder, port, scheme):
    if not (JARS / "tomcat10-catalina.jar").exists():
        pytest.skip("libtomcat10-java is not installed")
    jars = ":".join(map(str, JARS.glob("tomcat10-*[a-z].jar")))
    return "java", "-cp", jars, HERE / "Shop.java", folder, str(port), scheme


def nginx(folder, port, scheme):
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    rule = "if ($http_rdq_handler = {0}) {{ return {0} $http_idempotency_key; }}"
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid pid; events {{}}
        http {{ access_log off; {"".join(f"{kind}_temp_path {kind};" for kind in kinds)} server {{
            listen 127.0.0.1:{port} {"ssl" * (scheme == "https")};
            ssl_certificate server.pem; ssl_certificate_key server.pem;
            {"".join(map(rule.format, REJECTIONS))} return 200 ok;
        }} }}""")
    return "nginx", "-p", folder, "-e", "stderr", "-c", "nginx.conf"


def django(folder, port, scheme):
    return sys.executable, HERE / "django_shop.py", str(port)


@pytest.mark.parametrize(
    ("command", "scheme"),
    [(tomcat, "http"), (tomcat, "https"), (nginx, "http"), (nginx, "https"), (django, "http")],
)
def test_every_rejection_is_a_dead_letter_with_its_answer(
    db, queue, start, tmp_path, monkeypatch, command, scheme
):
    SERVER.private_key_and_cert_chain_pem.write_to_path(tmp_path / "server.pem")
    AUTHORITY.cert_pem.write_to_path(tmp_path / "authority.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    handlers = random.Random(1).choices([*REJECTIONS, *["200"] * 45], k=TASKS)
    with _reserved_port() as port, _running(port, *command(tmp_path, port, scheme)):
        for handler in {*handlers}:
            queue.set_endpoint(f"{scheme}://127.0.0.1:{port}/", handler, timeout="2 minutes")
        tasks = {queue.send(handler=handler): handler for handler in handlers}
        start()
        unfinished = "select from rdq.due union select from rdq.lease"
        wait_until(lambda: not db.execute(unfinished).rowcount)
    reused = set()
    for task, handler in tasks.items():
        [attempt] = queue.history(task)
        if handler == "200":
            assert (queue.status(task), attempt.detail) == ("SUCCEEDED", None)
        else:
            assert (queue.status(task), attempt.error_type) == ("DEAD", f"http.{handler}")
            assert attempt.detail["body"] == str(task)
            reused.add(attempt.detail.get("reused", False))
    assert any(reused) == (scheme == "https")
