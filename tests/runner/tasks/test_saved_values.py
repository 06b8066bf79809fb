"""A task that a test has made keeps its checkpoint in memory, and refuses what a real one does."""

import asyncio
import builtins
import json
import traceback
from uuid import uuid4

import pytest

from rdq_runner import CheckpointRefused
from rdq_runner.testing import make_task


def nested(depth):
    return json.loads(f'{"[" * depth}"secret"{"]" * depth}')


REFUSED = {
    "has 65537 bytes": "secret" + "é" * 32764 + "x",
    "convert the UUID": ["secret", uuid4()],
    "NaN": {"secret": float("nan")},
    "NUL": {"secret\0": 1},
    "lone surrogate": ["secret\ud800"],
    "a key that is no str": {1: "secret"},
    "more than 64 deep": nested(65),
}


def test_a_made_task_keeps_a_copy_of_its_checkpoint():
    task = make_task("")
    task.save_checkpoint(done := [1])
    done.append(2)
    assert (task.checkpoint(), make_task("").checkpoint()) == ([1], None)
    for value in (0, False, "", "\\u0000", "x" * 65534, nested(64), None):
        asyncio.run(task.save_checkpoint_async(value))
        assert asyncio.run(task.checkpoint_async()) == value


def test_a_frozen_mapping_is_checked_like_a_dict():
    frozen = getattr(builtins, "frozendict", dict)  # Python 3.14 has none
    task = make_task("")
    task.save_checkpoint(frozen({"done": 1}))
    for value in (frozen({1: "a"}), [frozen({"a": "\0"})]):
        with pytest.raises(CheckpointRefused):
            task.save_checkpoint(value)
    assert task.checkpoint() == {"done": 1}


@pytest.mark.parametrize("problem", REFUSED)
def test_a_refused_value_is_not_quoted_and_the_last_one_stays(problem):
    task = make_task("")
    task.save_checkpoint(1)
    with pytest.raises(CheckpointRefused, match=problem) as refusal:
        task.save_checkpoint(REFUSED[problem])
    assert "secret" not in "".join(traceback.format_exception(refusal.value))
    assert task.checkpoint() == 1
