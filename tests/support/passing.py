"""Lets time pass in a database, as pgTAP's tests do."""

from datetime import timedelta
from typing import Any

import psycopg

from tests.support.commands import ROOT

FUNCTION = (ROOT / "pgtap_tests/helpers/time.psql").read_text(encoding="utf-8")


def let_pass(connection: psycopg.Connection[Any], span: timedelta) -> None:
    """Move every stored time back. To end leases so, use the fixture `past_restart_grace`."""
    # Creating the function makes other sessions plan their queries anew, so it is done once.
    if connection.execute("select to_regproc('pg_temp.pass')").fetchone() == (None,):
        connection.execute(FUNCTION.encode())
    connection.execute("select pg_temp.pass(%s)", [span])
