"""What the admin API of Kafka says about topics and groups."""

import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from concurrent import futures
from typing import Any

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AclOperation,
    AdminClient,
    ConfigResource,
    OffsetSpec,
    ResourceType,
)

from rdq_brokers.adapter import (
    TIMEOUT,
    Progress,
    Unroutable,
)
from rdq_brokers.adapters.kafka.commits import Commits

NEVER_ACCEPTED = {
    KafkaError.INVALID_RECORD,
    KafkaError.MSG_SIZE_TOO_LARGE,
    KafkaError.RECORD_LIST_TOO_LARGE,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.TOPIC_EXCEPTION,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    KafkaError._UNKNOWN_TOPIC,
}
UNREACHABLE = {KafkaError._ALL_BROKERS_DOWN, KafkaError._AUTHENTICATION}
NO_GROUP = {KafkaError.GROUP_AUTHORIZATION_FAILED, KafkaError.GROUP_ID_NOT_FOUND}
START, END = -2, -1  # as times, in Kafka's protocol
# If a request expires while a group's coordinator is away, librdkafka aborts the process when the
# coordinator is back. This is the longest life that it allows a request.
LONGEST_SECONDS = 3600

Partition = tuple[str, int]  # a topic, and a number


class Cluster:
    """Questions about topics and groups. Each raises Unroutable if a topic is missing or barred."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self._errors: deque[KafkaError] = deque(maxlen=10)
        reporting: dict[str, Any] = {**settings, "error_cb": self._errors.append}
        self._admin = AdminClient(reporting)
        self._settings = settings
        self._commits: Commits | None = None

    def close(self) -> None:
        if self._commits:
            self._commits.close()
        vars(self).pop("_admin", None)  # only this ends the client, and its pending requests

    def topic(self, name: str) -> Any:
        asked = self._admin.describe_topics(kafka.TopicCollection([name]))
        return self._answer(asked[name], f"the topic {name}")

    def names(self) -> set[str]:
        return set(self._admin.list_topics(timeout=TIMEOUT).topics)

    def is_compacted(self, topic: str) -> bool:
        [asked] = self._admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
        settings = self._answer(asked, f"the cleanup.policy of {topic}")
        return "compact" in settings["cleanup.policy"].value

    def groups(self) -> list[str]:
        listed = self._answer(self._admin.list_consumer_groups())
        if listed.errors:
            raise KafkaException(listed.errors[0])
        return [group.group_id for group in listed.valid]

    def alive(self, groups: Sequence[str]) -> set[str]:
        """Name those that have members. One that assigns partitions by itself never has any."""
        return {
            name
            for name, g in self._described(groups).items()
            if g and (g.members or (g.is_simple_consumer_group and g.state.name != "DEAD"))
        }

    def shows_all_groups(self) -> bool:
        """Without Describe on the cluster, Kafka lists only groups that the user may describe."""
        cluster = self._answer(self._admin.describe_cluster(include_authorized_operations=True))
        if AclOperation.DESCRIBE not in (cluster.authorized_operations or ()):
            return False
        return not any(map(self._is_barred, self._ask_commits(self.groups()).values()))

    def begun(self, topic: str, groups: Sequence[str]) -> dict[str, set[Partition]]:
        """Say where each group has a member or a usable offset. Elsewhere it may start anywhere."""
        commits, starts = self.commits(groups), self.offsets([self.topic(topic)], START)
        begun = {g: {p for p, at in starts.items() if commits[g].get(p, -1) >= at} for g in groups}
        for name, group in self._described([g for g in groups if begun[g] != {*starts}]).items():
            for member in group.members if group else ():
                begun[name] |= {(p.topic, p.partition) for p in member.assignment.topic_partitions}
        return begun

    def progress(self, topics: Sequence[Any], groups: Sequence[str]) -> Progress:
        """Say how far the slowest of the groups is. What retention has deleted counts as read."""
        committed = self.commits(groups).values()
        # The ends include open transactions, in or behind which a comeback may wait.
        starts, ends = (self.offsets(topics, at) for at in (START, END))
        read = {p: max(at, min(group.get(p, 0) for group in committed)) for p, at in starts.items()}
        return Progress(sum(max(ends[p] - read[p], 0) for p in ends), ends, read)

    def commits(self, groups: Iterable[str]) -> dict[str, dict[Partition, int]]:
        """Return the offsets of each group; none for a group that the user may not see."""
        return {group: self._answer(f) or {} for group, f in self._ask_commits(groups).items()}

    def offsets(self, topics: Sequence[Any], when: int) -> dict[Partition, int]:
        """Return the offsets at START, at END, or at a time in milliseconds."""
        spec = OffsetSpec.for_timestamp(when)
        request = {TopicPartition(t.name, p.id): spec for t in topics for p in t.partitions}
        level = kafka.IsolationLevel.READ_UNCOMMITTED
        asked = self._admin.list_offsets(request, isolation_level=level)
        return {(at.topic, at.partition): self._answer(f).offset for at, f in asked.items()}

    def _ask_commits(self, groups: Iterable[str]) -> dict[str, Any]:
        self._commits = self._commits or Commits(self._settings)
        return self._commits.ask(groups)

    def _is_barred(self, asked: Any) -> bool:
        barred = KafkaError.GROUP_AUTHORIZATION_FAILED
        return self._answer(asked) is None and asked.exception().args[0].code() == barred

    def _described(self, groups: Sequence[str]) -> dict[str, Any]:
        """Describe each group; None for one that the user may not see."""
        if not groups:
            return {}
        asked = self._admin.describe_consumer_groups([*groups], request_timeout=LONGEST_SECONDS)
        return {name: self._answer(future) for name, future in asked.items()}

    def _answer(self, future: "futures.Future[Any]", subject: str = "") -> Any:
        """Wait for an answer. The library would only time out, and tell a callback the reason."""
        self._admin.poll(0)
        deadline = time.monotonic() + TIMEOUT
        while not futures.wait([future], 0.1).done:
            self._admin.poll(0)
            if time.monotonic() > deadline or any(e.code() in UNREACHABLE for e in self._errors):
                causes = [e for e in self._errors if e.code() != KafkaError._ALL_BROKERS_DOWN]
                raise ConnectionError(causes[-1].str() if causes else "no broker answers")
        self._errors.clear()
        try:
            return future.result()
        except KafkaException as error:
            if error.args[0].code() in NO_GROUP:
                return None
            if subject and error.args[0].code() in NEVER_ACCEPTED:
                raise Unroutable(f"cannot find {subject}: {error.args[0].str()}") from None
            raise


def readers(topic: str, commits: Mapping[str, Mapping[Partition, int]]) -> list[str]:
    """Name those of the groups that have offsets in a topic."""
    return sorted(group for group, at in commits.items() if any(name == topic for name, _ in at))
