"""Gives the app its label, which would otherwise be "django", and its check."""

from importlib import import_module

from django.apps import AppConfig
from django.conf import settings

from rdq_runner.django.under_test import note_real_databases


class RdqConfig(AppConfig):
    name = "rdq_runner.django"
    label = "rdq"

    def ready(self) -> None:
        note_real_databases()
        # Django checks its backends only if something has imported its package for tasks.
        if "rdq_runner.django.Backend" in str(getattr(settings, "TASKS", "")):
            import_module("rdq_runner.django.backend")
