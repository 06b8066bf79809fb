"""The demo's shop after its bad day, for tests that look at the console."""

from tests.support.servers import Site
from tools.demo import history


def main_pages(site: Site) -> dict[str, str]:
    """Play the day, and return the addresses of the pages that the documentation shows."""
    history.fill(site.dsn)
    letters = """rdq.dlq_list('{"queue": "payments"}')"""
    cause = site.value(f"select fingerprint from {letters}")
    return {
        "overview": "/",
        "causes": "/causes",
        "cause": f"/causes/{cause}",
        "letter": site.value(f"select '/tasks/' || task_id from {letters}"),
        "dry-run": f"/runs/redrive/new?queue=payments&states=dead&fingerprint={cause}",
        "halted": site.value("select '/runs/' || run_id from rdq.runs where state = 'HALTED'"),
    }
