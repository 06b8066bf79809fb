"""The command line `rdq-runner`. `program` lists its commands, and where each one is."""

from rdq_admin.cli.program import main

__all__ = ["main"]
