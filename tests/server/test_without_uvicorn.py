"""An application that mounts the server brings its own ASGI server."""

import subprocess
import sys

from rdq_runner.text.extras import install_command
from tests.support.servers import Site

HIDE = "import sys; sys.modules.update(uvicorn=None, httptools=None, uvloop=None)\n"
MOUNT = """
import asyncio, httpx, rdq_server
from starlette.routing import Mount, Router

async def main():
    rdq = rdq_server.app(sys.argv[1])
    transport = httpx.ASGITransport(Router([Mount("/rdq", rdq)]))
    async with rdq.lifespan(), httpx.AsyncClient(transport=transport) as client:
        for path in ("readyz", "sign-in"):
            print((await client.get(f"http://localhost/rdq/{path}")).status_code)

asyncio.run(main())
"""


def run(code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", HIDE + code, *arguments]
    return subprocess.run(command, capture_output=True, text=True)


def test_the_api_and_the_console_can_be_mounted_without_uvicorn(site: Site) -> None:
    ended = run(MOUNT, site.login_dsn)
    assert ended.stdout.split() == ["200", "200"], ended.stderr


def test_the_command_names_the_extra_that_has_uvicorn() -> None:
    ended = run("import rdq_server.__main__")
    assert ended.returncode == 1
    assert ended.stderr.endswith(f"httptools, uvicorn: run {install_command('server')}\n")


def test_a_mount_names_its_own_extra() -> None:
    ended = run("sys.modules['msgspec'] = None; import rdq_server; rdq_server.app()")
    assert ended.stderr.endswith(f"needs msgspec: run {install_command('mount')}\n")
