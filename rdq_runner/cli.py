"""The entry point of ``rdq-runner``. The command line itself is the package `rdq_admin`."""

from rdq_admin.cli import main

__all__ = ["main"]
