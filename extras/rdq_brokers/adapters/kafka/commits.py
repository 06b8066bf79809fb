"""Asks for the offsets of consumer groups, in a child process.

librdkafka's admin client crashes its process if the answer is that the group's coordinator has
moved, as in a rolling restart: https://github.com/confluentinc/librdkafka/issues/5040. In a child,
that is only a lost connection. The child runs this file alone, so it imports nothing of rdq.
"""

import json
import resource
import signal
import subprocess
import sys
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, KafkaException
from confluent_kafka.admin import AdminClient

Offsets = dict[tuple[str, int], int]  # by topic and partition


class Commits:
    """The parent's end. The child ends with its input, so also when the parent is killed."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        command, pipe = [sys.executable, "-P", __file__], subprocess.PIPE
        self._child = subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True)
        # One thread, so that each answer reaches its question, even if nobody waits for it.
        self._thread = ThreadPoolExecutor(1, "rdq-kafka-commits")
        self._thread.submit(self._write, settings)

    def ask(self, groups: Iterable[str]) -> dict[str, Future[Offsets]]:
        names = sorted({*groups})
        self._thread.submit(self._write, names)
        return {name: self._thread.submit(self._read) for name in names}

    def close(self) -> None:
        with suppress(BrokenPipeError), self._child:
            self._child.kill()
            self._thread.shutdown(cancel_futures=True)

    def _write(self, value: object) -> None:
        assert self._child.stdin
        self._child.stdin.write(json.dumps(value, default=str).encode() + b"\n")
        self._child.stdin.flush()

    def _read(self) -> Offsets:
        assert self._child.stdout
        if not (line := self._child.stdout.readline()).endswith(b"\n"):
            raise ConnectionError(
                f"the process that reads the offsets of groups has ended with {self._child.wait()},"
                " as it does when their coordinator moves"
            )
        if "error" in (answer := json.loads(line)):
            raise KafkaException(KafkaError(*answer["error"]))
        return {(topic, number): offset for topic, number, offset in answer["offsets"]}


def _serve() -> None:
    """Read the client's settings, and then lists of groups; write a line for each group."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a dump would hold the credentials
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a parent that stops still has questions
    lines = map(json.loads, sys.stdin)
    if (settings := next(lines, None)) is None:
        return
    admin = AdminClient(settings)
    for groups in lines:
        admin.poll(0)
        asked = {}
        for group in groups:  # a request takes only one
            asked.update(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        for group in groups:
            print(json.dumps(_answer(asked[group])), flush=True)


def _answer(asked: Future[Any]) -> dict[str, Any]:
    try:
        found = asked.result().topic_partitions
    except KafkaException as error:
        return {"error": [error.args[0].code(), error.args[0].str()]}
    return {"offsets": [(at.topic, at.partition, at.offset) for at in found if at.offset >= 0]}


if __name__ == "__main__":
    with suppress(BrokenPipeError):
        _serve()
