"""For Alembic: an operation that installs rdq, and a filter that hides it from autogenerate."""

from alembic import op
from sqlalchemy import DDL
from sqlalchemy.exc import StatementError

from rdq_runner.schema.bookkeeping import BOOKKEEPING
from rdq_runner.schema.install_statement import install_statements

__all__ = ["include_name", "install_schema"]


def install_schema() -> None:
    """Install the schema of this package, or upgrade to it, in the transaction of a revision.

    It changes nothing if the schema has the revision of this package, or a higher one.

    It also works offline and behind a pooler. rdq's tables stay locked until Alembic commits, so
    set ``transaction_per_migration=True`` if slow revisions follow.

    :raises sqlalchemy.exc.DBAPIError: if another session keeps a lock on the schema for five
        seconds, or the role may not change it.
    """
    try:
        for statement in install_statements():
            op.execute(DDL(statement.replace("%", "%%")))  # type: ignore[no-untyped-call]
    except StatementError as error:
        error.statement = None  # or its message would quote thousands of lines
        raise


def include_name(name: str | None, type_: str, parent_names: object) -> bool:
    """Whether autogenerate should look at an object: at all but the schemas of rdq.

    Give it to ``context.configure``, or call it from your own function of this name.
    """
    return not (type_ == "schema" and name in ("rdq", "rdq_citus", BOOKKEEPING))
