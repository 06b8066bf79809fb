"""An exception whose ``__module__`` exists only in stored data can still go to another process."""

import multiprocessing
import pickle
from concurrent.futures import ProcessPoolExecutor
from copy import copy

import pytest

from rdq_runner.database.configuration_errors import (
    NO_CREDENTIALS,
    CannotConnect,
    Misconfigured,
    NoAccess,
)
from rdq_runner.database.watchdog import NoAnswer
from rdq_runner.schema.migrate import MigrationError
from rdq_runner.tasks.outcomes import type_name

NAMES = {
    Misconfigured: "rdq_runner.database.mistakes.Misconfigured",
    CannotConnect: "rdq_runner.database.mistakes.CannotConnect",
    NoAccess: "rdq_runner.database.mistakes.NoAccess",
    MigrationError: "rdq_runner.database.migrate.MigrationError",
    NoAnswer: "rdq_runner.silence.NoAnswer",
}


class NoKey(NoAccess):
    pass


@pytest.fixture(scope="module")
def child():
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        yield pool


@pytest.mark.parametrize("kind", NAMES)
def test_a_class_and_its_instance_reach_a_child_and_come_back(child, kind):
    assert child.submit(type_name, kind).result() == NAMES[kind]
    error = child.submit(kind, "a reason").result()
    assert (type(error), str(error)) == (kind, "a reason")


def test_a_mistake_goes_with_its_error(child):
    error = child.submit(copy, CannotConnect.by(NO_CREDENTIALS, "a reason")).result()
    assert (error.mistake, error.reason) == (NO_CREDENTIALS, "a reason")


def test_a_subclass_is_pickled_under_its_own_name():
    assert type(pickle.loads(pickle.dumps(NoKey()))) is NoKey
