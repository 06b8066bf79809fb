"""One migration for each revision of the schema, so that Django sees when an upgrade is due."""

from typing import Any

from django.db.migrations import RunSQL

from rdq_runner.schema.install_statement import install_statements


class InstallSchema(RunSQL):
    """Installs the schema of this package, or upgrades to it. Its reverse leaves the tasks alone.

    :param revision: that of the schema when the migration was added.
    """

    def __init__(self, revision: int) -> None:
        super().__init__([*install_statements()], reverse_sql=RunSQL.noop)
        self.revision = revision

    def describe(self) -> str:
        return f"Install the schema rdq, revision {self.revision} or later"

    def database_forwards(
        self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any
    ) -> None:
        if schema_editor.connection.vendor == "postgresql":
            super().database_forwards(app_label, schema_editor, from_state, to_state)
