"""Says how to install an extra from where rdq itself came, which installers record (PEP 610).

rdq is not on PyPI, so a command with only its name might fetch a stranger's package.
"""

import json
from shlex import quote
from urllib.parse import urlsplit

_NAME = "rdq-runner"


def install_command(extra: str) -> str:
    """Return the command that adds an extra to this installation."""
    # Both are slow to import, and rarely needed.
    from importlib import metadata
    from urllib.request import url2pathname

    try:
        origin = json.loads(metadata.distribution(_NAME).read_text("direct_url.json") or "")
        url = urlsplit(origin["url"])
        folder = origin.get("subdirectory")
        if "dir_info" in origin:
            path = url2pathname(url.path) + (f"/{folder}" if folder else "")
            flag = "-e " if origin["dir_info"].get("editable") else ""
            return f"pip install {flag}{quote(f'{path}[{extra}]')}"
        # The command goes to logs, and a login or a query may be a secret.
        host = url.netloc if url.netloc.startswith("git@") else url.netloc.rpartition("@")[2]
        source = f"{url.scheme}://{host}{url.path}"
        if vcs := origin.get("vcs_info"):
            source = source.replace("file:///", "file://localhost/")  # older pips need a host
            source = f"{vcs['vcs']}+{source}@{vcs['commit_id']}"  # a branch may have moved on
    except metadata.PackageNotFoundError, ValueError, LookupError, TypeError, AttributeError:
        return f"pip install 'SOURCE[{extra}]', where SOURCE is the path of rdq's wheel or checkout"
    fragment = f"#subdirectory={folder}" if folder else ""
    return f"pip install {quote(f'{_NAME}[{extra}] @ {source}{fragment}')}"
