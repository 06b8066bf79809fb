"""The project of somebody who follows a guide."""

import os
import sys
from pathlib import Path

from tests.support.documents import blocks


def write_files(page: str, section: str, folder: Path) -> None:
    """Append each piece of Python or TOML of a section to the file that its first line names."""
    for block in (*blocks(page, "python", section), *blocks(page, "toml", section)):
        path = folder / block.split()[1].rstrip(",")
        path.parent.mkdir(exist_ok=True)
        with path.open("a") as file:
            file.write(block)


def environment(**variables: str) -> dict[str, str]:
    """Return the variables of a shell that has our programs, and knows no database."""
    return {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", **variables}
