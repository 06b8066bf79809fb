"""The rule for causes, on failures that were provoked in libraries of four languages.

The labels of failures.jsonl.gz are model-labelled by construction: one provoked fault each.
"""

import gzip
import json
from collections import defaultdict
from pathlib import Path

import pytest

from rdq_admin.operations.wording.stacks import is_application
from rdq_runner import Permanent, Transient
from rdq_runner.tasks.outcomes import describe
from tests.conftest import Connection

CORPUS = Path(__file__).with_name("failures.jsonl.gz")
FAILURES = [json.loads(line) for line in gzip.decompress(CORPUS.read_bytes()).splitlines()]
DIE = """
    select c.task_id, rdq.fail(
      c.task_id, c.claim_token, %(error_type)s, %(message)s,
      stack => %(stack)s, error_class => 'PERMANENT'
    )
    from rdq.claim('{q}', 'tester') c
"""


def test_nine_causes_in_ten_are_exact_and_few_failures_are_mixed(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    labels = {}
    for failure in FAILURES:
        db.execute("select rdq.submit('q', %(handler)s, 'x')", failure)
        [(task_id, _)] = db.execute(DIE, failure)
        labels[task_id] = failure["label"]
    groups_of, labels_in, groups = defaultdict(set), defaultdict(set), []
    for task_id, group in db.execute("select task_id, cause from rdq.failures"):
        groups_of[labels[task_id]].add(group)
        labels_in[group].add(labels[task_id])
        groups.append(group)
    assert len(groups) == len(FAILURES)
    exact = [len(own) == 1 and len(labels_in[min(own)]) == 1 for own in groups_of.values()]
    assert sum(exact) / len(exact) >= 0.9
    assert sum(len(labels_in[group]) > 1 for group in groups) / len(groups) <= 0.04


def test_the_frames_that_are_marked_are_those_that_count(db: Connection) -> None:
    stacks = {failure["stack"] for failure in FAILURES if failure["stack"]}
    lines = {line for stack in stacks for line in stack.splitlines() if "Error" not in line}
    # Beside a frame of the application, those of Python's libraries do not count.
    beside = '  File "/app/a.py", line 1, in a\n'
    query = "select rdq._frames(%(beside)s || %(line)s) is distinct from rdq._frames(%(beside)s)"
    for line in lines:
        arguments = {"line": line, "beside": beside if line.startswith("  File") else ""}
        assert [*db.execute(query, arguments)] == [(is_application(line),)], line


@pytest.mark.parametrize("kind", [Transient, Permanent])
def test_an_exception_names_its_cause(kind: type[Transient | Permanent]) -> None:
    assert describe(kind("no", cause="card\0")).document()["cause"] == "card\ufffd"
    assert describe(ExceptionGroup("", [kind(), kind(cause="b")])).cause == "b"
    assert "cause" not in describe(kind("no")).document()
