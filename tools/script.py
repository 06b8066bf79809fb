"""Writes the plain SQL script that the SDKs, Flyway and goose run.

python -m tools.script           writes it
python -m tools.script --check   fails if it is not current

The Go module and the TypeScript package each have a copy, so that either can be packed alone.
Java's build reads Go's. A link would not do: Go embeds none, and Git on Windows checks out its
text.
"""

import sys
from pathlib import Path
from typing import Final

from rdq_runner.schema.install_statement import install_statement

FILE: Final = Path(__file__).parents[1] / "sdks/go/rdq.sql"
_COPIES: Final = (FILE, FILE.parents[1] / "typescript/rdq.sql")
_SCRIPT: Final = """\
-- Installs or upgrades rdq, in one statement that any driver can run. It leaves a current or newer
-- schema alone. Generated from sql/ and migrations/ by "make release"; do not edit.

-- +goose Up
-- +goose StatementBegin{};
-- +goose StatementEnd
"""

if __name__ == "__main__":
    script = _SCRIPT.format(install_statement()).encode()
    for copy in _COPIES:
        if "--check" not in sys.argv:
            copy.write_bytes(script)
        elif copy.read_bytes() != script:
            sys.exit(f"sdks/{copy.parent.name}/rdq.sql is not current. Run: make release")
