"""Gives the app its label, which would otherwise be "django"."""

from django.apps import AppConfig


class RdqConfig(AppConfig):
    name = "rdq_runner.django"
    label = "rdq"
