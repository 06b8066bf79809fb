"""Reports the last failure of a task to Sentry, with sentry-sdk 2.20 or newer."""

from rdq_runner.sentry.integration import RdqIntegration

__all__ = ["RdqIntegration"]
