"""Commands run in this process here too."""

from tests.admin.cli.conftest import _no_variables, dead, rdq

__all__ = ["_no_variables", "dead", "rdq"]
