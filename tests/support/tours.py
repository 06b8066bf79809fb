"""The routes of the console, so that a test of all its pages cannot forget a new one."""

from rdq_server.console import MODULES
from rdq_server.console.pages import sessions


def routes(method: str) -> set[str]:
    """Return the paths that signed-in visitors can ask for."""
    modules = (module for module in MODULES if module is not sessions)
    names = (name.split() for module in modules for name in module.ROUTES)
    return {path for its_method, path in names if its_method == method}
