"""A backlog for runners that claim ahead."""

from tests.runner.worker.backlogs import backlog

__all__ = ["backlog"]
