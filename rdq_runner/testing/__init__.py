"""For the tests of applications: run attempts one by one, see what was submitted, move time.

Nothing here imitates rdq. Handlers are run by the code that runs them in production, and a real
database decides the class of each failure and the delay after it.
"""

from rdq_runner.testing.databases import temporary_database
from rdq_runner.testing.sandbox import Sandbox, make_task
from rdq_runner.testing.statements import Attempt

__all__ = ["Attempt", "Sandbox", "make_task", "temporary_database"]
