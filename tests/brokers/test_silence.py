"""When silence counts as success. The window is 60 seconds."""

from rdq_brokers.adapter import Progress
from rdq_brokers.silence import Readers, Silence


def test_a_busy_log_is_read_up_to_the_ends_that_all_partitions_have_passed():
    readers = Readers()
    readers.see(1, Progress(15, {0: 10, 1: 5}, {}))
    readers.see(2, Progress(9, {0: 20, 1: 9}, {0: 20, 1: 0}))
    assert readers.read_until < 0
    readers.see(3, Progress(14, {0: 30, 1: 9}, {0: 20, 1: 5}))
    assert readers.read_until == 1


def test_a_queue_without_offsets_is_read_only_when_it_is_empty():
    readers = Readers()
    readers.see(1, Progress(0))
    readers.see(2, Progress(1))
    readers.see(3, Progress(1))
    assert readers.read_until == 1


def test_the_window_begins_when_the_consumer_has_reached_the_message():
    silence = Silence(60)
    silence.see(1, 1, Progress(10, {0: 10}, {0: 0}))
    silence.see(500, 500, Progress(15, {0: 20}, {0: 5}))
    assert silence.settled(900) is None
    silence.see(1000, 1001, Progress(20, {0: 30}, {0: 10}))
    assert [silence.settled(read_until) for read_until in (1060, 1061, 1062)] == [None, 1, None]


def test_the_window_begins_again_when_the_consumer_was_away():
    silence = Silence(60)
    silence.see(1, 1, Progress(0))
    silence.see(30, 30, None)
    silence.see(100, 100, Progress(7))
    assert [silence.settled(read_until) for read_until in (159, 160)] == [None, 100]
