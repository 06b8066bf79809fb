"""Loads a project's tasks for the commands of ``manage.py rdq``."""

import django

from rdq_runner.django.databases import clean_up_connections
from rdq_runner.handlers import Handlers, load


def add_tasks(handlers: Handlers) -> None:
    """Add the project's tasks, if its Django has any, and the care for its connections."""
    clean_up_connections(handlers)
    try:
        from rdq_runner.django.task_handlers import register_tasks
    except ImportError:  # before Django 6, a project without the backport has no tasks
        return
    register_tasks(handlers)


def load_project(source: str) -> Handlers:
    """Set Django up in a new process; return its tasks, and the handlers of `source` if given."""
    django.setup()
    handlers = load(source) if source else Handlers()
    add_tasks(handlers)
    return handlers
