"""Takes one database of a shared server away from every session but the test's own, `db`."""

from contextlib import contextmanager


def down(server, db):
    """End its sessions, and refuse new ones."""
    return _altered(server, db, "allow_connections false", "allow_connections true")


def read_only(server, db):
    """End its sessions. New ones stay read-only for life, like those on a former primary."""
    setting = "default_transaction_read_only"
    return _altered(server, db, f"set {setting} = on", f"reset {setting}")


@contextmanager
def _altered(server, db, change, undo):
    name = db.info.dbname
    server.execute(f'alter database "{name}" {change}')
    try:
        server.execute(
            "select pg_terminate_backend(pid, 30000) from pg_stat_activity"
            " where datname = %s and pid <> %s",
            [name, db.info.backend_pid],
        )
        yield
    finally:
        server.execute(f'alter database "{name}" {undo}')
