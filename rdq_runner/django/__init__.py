"""The app for Django: migrations, the command ``manage.py rdq``, and care for connections."""

from rdq_runner.django.databases import ConnectionCleanup, dsn

__all__ = ["ConnectionCleanup", "dsn"]
