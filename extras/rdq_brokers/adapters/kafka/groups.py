"""The consumer groups of the destinations: who must read a returned record, and who else will."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

from rdq_brokers import formats
from rdq_brokers.adapter import Finding, Source, Unroutable
from rdq_brokers.adapters.kafka.cluster import Cluster, Partition, readers
from rdq_brokers.letters import Message, Outgoing

# How long the groups of a destination are remembered, and how fast they are searched at most.
GROUPS_SECONDS = 60.0
GROUPS_PER_SECOND = 50
# The header of a task whose consumer may be in no list of groups. A dry run looks for it.
HIDDEN = "hidden_group"


@dataclass(frozen=True)
class Failed:
    """What a letter says of the group that gave up."""

    name: str | None
    is_hidden: bool = False

    @classmethod
    def of(cls, message: Message, group: str | None, summary: Mapping[str, str] | None) -> Self:
        # Watermill names its handler where others name their group.
        is_handler = any(name == "_watermill_message_uuid" for name, _ in message.headers)
        return cls(None if is_handler else group, HIDDEN in (summary or {}))


def summary_of(message: Message) -> dict[str, str] | None:
    """Kafka Streams names no group, and in its own protocol it is not listed among consumers."""
    is_streams = any(name == formats.STREAMS for name, _ in message.headers)
    return {HIDDEN: "Kafka Streams"} if is_streams else None


class Groups:
    def __init__(self, source: Source, cluster: Cluster) -> None:
        self._source, self._cluster = source, cluster
        self._named: Sequence[str] = source.options["consumer_groups"]
        self._found: dict[str, tuple[float, list[str]]] = {}
        # As of the last check: all groups with offsets in each destination.
        self._readers: dict[str, list[str]] = {}
        # As of the last send, with those that have only members; and until when that is good.
        self._present: dict[str, tuple[float, list[str]]] = {}
        self._shows_all = True
        self._unlisted: set[str] = set()

    def check(self) -> Iterator[Finding]:
        if not self._source.return_to:
            return
        listed = self._cluster.groups()
        commits = self._cluster.commits({*listed, *self._named})
        self._unlisted = {group for group in self._named if commits[group]} - {*listed}
        present = {topic: readers(topic, commits) for topic in self._source.destinations}
        shows_all = self._cluster.shows_all_groups()
        # A group that was deleted must not be awaited, or its record would count as skipped.
        if (self._readers, self._shows_all) != (present, shows_all):
            self._readers, self._shows_all, self._found = present, shows_all, {}
        for group in self._named:
            if not commits[group]:
                yield Finding(
                    f"rdq sees no offsets of {group}: if it starts at the end, it skips returns"
                )
        for topic, groups in self._readers.items():
            if len(groups) > 1:
                text = f"the groups {', '.join(groups)} all get what is returned to {topic}"
                text += ": return to a retry topic that only one reads"
                if not self._source.options["allow_fan_out"]:
                    text += ". Without allow_fan_out, nothing is retried there automatically"
                if not self._named:
                    text += ". If letters name no group, say in consumer_groups whose they are"
                yield Finding(text)

    def fans_out(self, message: Message, destination: str, group: str | None) -> bool:
        """Say whether other groups may get a record too. It asks the broker nothing."""
        if self._source.options["allow_fan_out"]:
            return False
        failed = Failed.of(message, group, summary_of(message))
        return self._has_others(destination, failed, self._readers.get(destination, []))

    def fan_out_now(self, messages: Sequence[Outgoing]) -> list[bool]:
        """Say the same of records that are about to be sent. A group may have joined just now."""
        if self._source.options["allow_fan_out"]:
            return [False] * len(messages)
        seen = {topic: self._present_in(topic) for topic in {m.destination for m in messages}}
        return [
            self._has_others(
                m.destination, Failed.of(m.message, m.group, m.summary), seen[m.destination]
            )
            for m in messages
        ]

    def _present_in(self, topic: str) -> list[str]:
        """Name the groups with an offset or a member. Searches take half the time at most."""
        until, groups = self._present.get(topic, (0.0, []))
        if until <= (began := time.monotonic()):
            with suppress(Unroutable):  # the send refuses a missing topic
                begun = self._cluster.begun(topic, self._cluster.groups())
                groups = [g for g, places in begun.items() if any(t == topic for t, _ in places)]
            self._present[topic] = (2 * time.monotonic() - began, groups)
        return sorted({*groups, *self._readers.get(topic, [])})

    def _has_others(self, destination: str, failed: Failed, seen: Sequence[str]) -> bool:
        is_retry_topic = self._source.return_to.get(destination) != destination
        if not (self._shows_all or is_retry_topic) or (seen and self._lacks_name(failed)):
            return True
        placed = {group for groups in self._readers.values() for group in groups}
        return len({*seen, *self._among(seen, failed.name), *({*self._named} - placed)}) > 1

    def is_unknown(self, failed: Failed) -> bool:
        """Whether the group that failed may be hidden, so that the groups found prove nothing."""
        is_barred = not (failed.name or self._named or self._shows_all)
        return is_barred or self._lacks_name(failed)

    def awaited(self, destination: str, failed: Failed) -> Sequence[str]:
        """Name who must read a record: the group that failed, even if it has no offsets yet."""
        return self._among(self.of(destination), failed.name)

    def awaited_for_all(self) -> list[str]:
        """Name the groups whose reading counts for the letters of other groups too."""
        routes = self._source.return_to
        if routes and self._named:
            return [*self._named]
        if any(origin != destination for origin, destination in routes.items()):
            return sorted({group for groups in self._readers.values() for group in groups})
        return []

    def alive(self, groups: Sequence[str]) -> set[str]:
        """Name those that may have members. Of the streams protocol, only offsets can be seen."""
        return self._cluster.alive(groups) | self._unlisted.intersection(groups)

    def in_words(self, destination: str, failed: Failed) -> tuple[str, str]:
        """Return who is awaited, with those first who have no member, and advice."""
        groups = self.awaited(destination, failed)
        idle = sorted({*groups} - self.alive(groups)) if len(groups) > 1 else []
        names = [f"{group} (no members)" for group in idle] + [g for g in groups if g not in idle]
        who = ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
        is_unsure = len(groups) > 1 and not self._named
        advice = "; name those that count in consumer_groups" if is_unsure else ""
        return who or f"a group of {destination}", advice

    def begun(self, destination: str, failed: Failed) -> set[Partition]:
        """Return the partitions where those who must read a new record will not start past it."""
        if awaited := self.awaited(destination, failed):
            return set.intersection(*self._cluster.begun(destination, awaited).values())
        # Nobody has committed yet, as in a new retry topic.
        return set().union(*self._cluster.begun(destination, self._cluster.groups()).values())

    def of(self, destination: str) -> Sequence[str]:
        """Name the groups that have to be silent. The search takes a request for each group."""
        until, groups = self._found.get(destination, (0.0, []))
        if until <= time.monotonic():
            among = self._cluster.commits(self._named or self._cluster.groups())
            # A named group counts without offsets too, unless it reads another destination.
            placed = {group for to in self._source.destinations for group in readers(to, among)}
            groups = readers(destination, among) + sorted({*self._named} - placed)
            pause = max(GROUPS_SECONDS if groups else 0, len(among) / GROUPS_PER_SECOND)
            self._found[destination] = (time.monotonic() + pause, groups)
        return groups

    def _lacks_name(self, failed: Failed) -> bool:
        return failed.is_hidden and not (failed.name or self._named)

    def _among(self, groups: Sequence[str], failed: str | None) -> Sequence[str]:
        if failed is None or (self._named and failed not in self._named):
            return groups
        # Spring's retry topics have groups of their own, which are named after the main one.
        main = failed.partition("-retry")[0]
        return [main if main in groups and failed not in groups else failed]
