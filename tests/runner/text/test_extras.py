"""The hint for a missing extra fits the way in which rdq was installed."""

import json
from pathlib import Path

import pytest

from rdq_runner.text.extras import install_command

GIT = {"vcs_info": {"vcs": "git", "commit_id": "abc", "requested_revision": "main"}}
UNKNOWN = "'SOURCE[x]', where SOURCE is the path of rdq's wheel or checkout"


@pytest.mark.parametrize(
    ("origin", "arguments"),
    [
        ({"url": "file:///my%20rdq", "dir_info": {}}, "'/my rdq[x]'"),
        ({"url": "file:///rdq", "dir_info": {"editable": True}}, "-e '/rdq[x]'"),
        ({"url": "file:///r.whl", "archive_info": {}}, "'rdq-runner[x] @ file:///r.whl'"),
        ({"url": "https://me:s3cret@h/r", **GIT}, "'rdq-runner[x] @ git+https://h/r@abc'"),
        (
            {"url": "ssh://git@h/r", "subdirectory": "s", **GIT},
            "'rdq-runner[x] @ git+ssh://git@h/r@abc#subdirectory=s'",
        ),
        ({"url": "file:///r", **GIT}, "'rdq-runner[x] @ git+file://localhost/r@abc'"),
        ([], UNKNOWN),
        (None, UNKNOWN),
    ],
)
def test_an_extra_comes_from_where_rdq_came(
    origin: object, arguments: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "rdq_runner-1.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text("Name: rdq-runner\nVersion: 1\n")
    if origin is not None:
        (folder / "direct_url.json").write_text(json.dumps(origin))
    monkeypatch.syspath_prepend(tmp_path)
    assert install_command("x") == f"pip install {arguments}"
