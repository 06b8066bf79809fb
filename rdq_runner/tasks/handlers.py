"""The released path of these names, which pickles contain. They are defined elsewhere."""

from rdq_runner.handlers import Handlers, HandlersError
from rdq_runner.tasks.registration import Registration

__all__ = ["Handlers", "HandlersError", "Registration"]
