"""Markdown for the generated pages of docs/reference."""

from collections.abc import Iterable
from pathlib import Path

FOLDER = Path(__file__).parents[1] / "docs/reference"
MARK = "<!-- `make reference` writes the rest of this page. -->\n"


def below_introduction(name: str, parts: Iterable[str]) -> dict[Path, str]:
    """Return the path and text of a page, with these parts in place of what follows `MARK`."""
    head = (FOLDER / name).read_text(encoding="utf-8").partition(MARK)[0]
    return {FOLDER / name: head + MARK + "".join(f"\n{part}\n" for part in parts if part)}


def table(head: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    """Lay out a table without its empty columns. Without rows, there is no table."""
    columns = [
        (name, "---", *(" ".join(cell.split()).replace("|", r"\|") for cell in cells))
        for name, *cells in zip(head, *rows, strict=True)
        if any(cells)
    ]
    return "\n".join(f"| {' | '.join(line)} |" for line in zip(*columns, strict=True))
