"""The last step for yoyo: loads the functions of sql/, in the order of sql/install.sql.

`make revision` renames this file with each revision, so yoyo applies it also where only functions
have changed. It is no post-apply hook, because yoyo does not repeat a hook that has failed.
"""

import re
import sys
from pathlib import Path

from yoyo import step

SQL = Path(__file__).resolve().parent.parent / "sql"
REVISION = int(Path(__file__).stem.removeprefix("revision-"))


def load_functions(connection):
    """Run the files that install.sql includes, but for the steps: those are in ../migrations."""
    if installed_revision(connection) > REVISION:
        return
    connection.add_notice_handler(lambda notice: sys.stderr.write(f"{notice.message_primary}\n"))
    connection.execute("set local client_min_messages = warning")
    connection.execute("set local check_function_bodies = off")  # they may call each other
    # What they mean depends on these.
    connection.execute("set local standard_conforming_strings = on")
    connection.execute("set local client_encoding = 'UTF8'")
    connection.execute("set local rdq.upgrade_tables = '{}'")
    connection.execute("set local rdq.upgrade_functions = on")
    install = (SQL / "install.sql").read_text(encoding="utf-8")
    for name in re.findall(r"^\\ir (?!\.\./)(\S+)", install, re.MULTILINE):
        try:
            connection.execute((SQL / name).read_text(encoding="utf-8"))
        except connection.Error as error:
            error.add_note(f"in sql/{name}")
            raise


def installed_revision(connection):
    """Return the revision of the schema, or 0 if it has none that this role may ask for."""
    may_ask = connection.execute(
        "select from pg_proc where pronamespace = to_regnamespace('rdq') and proname = 'revision'"
        " and has_schema_privilege(pronamespace, 'usage')"
        " and has_function_privilege(oid, 'execute')"
    ).rowcount
    return connection.execute("select rdq.revision()").fetchone()[0] if may_ask else 0


step(load_functions)
