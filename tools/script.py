"""Writes the plain SQL script that the SDKs, Flyway and goose run.

python -m tools.script           writes it
python -m tools.script --check   fails if it is not current

It lies in the Go module, which can embed only its own files. The builds of the other SDKs read it.
"""

import sys
from pathlib import Path
from typing import Final

from rdq_runner.schema.install_statement import install_statement

FILE: Final = Path(__file__).parents[1] / "sdks/go/rdq.sql"
_SCRIPT: Final = """\
-- Installs or upgrades rdq, in one statement that any driver can run. It leaves a current or newer
-- schema alone. Generated from sql/ and migrations/ by "make reference"; do not edit.

-- +goose Up
-- +goose StatementBegin{};
-- +goose StatementEnd
"""

if __name__ == "__main__":
    script = _SCRIPT.format(install_statement()).encode()
    if "--check" not in sys.argv:
        FILE.write_bytes(script)
    elif FILE.read_bytes() != script:
        sys.exit("sdks/go/rdq.sql is not current. Run: make reference")
