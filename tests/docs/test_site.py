"""The documentation builds as a site that is complete, and that can be read without a network."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"


def build(source: Path, site: Path) -> str:
    """Build a site as `make docs` does, and return its warnings."""
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning"]
    result = subprocess.run(
        [*command, "--conf-dir", DOCS, source, site], capture_output=True, text=True
    )
    assert (result.returncode != 0) == bool(result.stderr)
    return result.stderr


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The site, which has built without a warning."""
    folder = tmp_path_factory.mktemp("site")
    assert build(DOCS, folder) == ""
    return folder


def test_a_browser_loads_nothing_from_elsewhere(site: Path) -> None:
    pattern = r"""(?:\bsrc=|<link [^>]*href=|url\(|@import )['"]?((?:https?:)?//[^'" )]+)"""
    for file in (file for file in site.rglob("*") if file.suffix in {".html", ".css", ".svg"}):
        assert not re.findall(pattern, file.read_text(encoding="utf-8")), file.name


@pytest.mark.parametrize(
    ("page", "warning"),
    [
        ("[a page that is not there](missing.md)", "myst.xref_missing"),
        ("[a heading that is not there](index.md#missing)", "myst.xref_missing"),
        ("![a picture that is not there](missing.svg)", "image.not_readable"),
        ("", "toc.not_included"),
    ],
)
def test_a_site_with_a_mistake_does_not_build(tmp_path: Path, page: str, warning: str) -> None:
    navigation = "```{toctree}\npage\n```\n" if page else ""
    (tmp_path / "index.md").write_text(f"# Home\n\n{navigation}", encoding="utf-8")
    (tmp_path / "page.md").write_text(f"# Page\n\n{page}\n", encoding="utf-8")
    assert f"[{warning}]" in build(tmp_path, tmp_path / "site")
