"""Producers, workers, ticks and an operator share a few keys. A seed fixes what each chooses."""

import random
import time
from threading import Event

import pytest

from tests.support.waiting import wait_until

PRODUCERS, TRANSACTIONS = 4, 60
SUBMIT = """
insert into wanted
select rdq.submit(
  'q', 'h', 'x', dedupe_key => %s, give_up_at => clock_timestamp() + %s::interval
)"""
MOST = """
select coalesce(max(n), 0)
from (select count(*) n from rdq.tasks where status = %s group by dedupe_key) k"""
WANTED = "select count(*) from wanted where task_id = %s"


class Stress:
    def __init__(self, open_session, level, is_calm):
        self.open_session, self.level, self.is_calm = open_session, level, is_calm
        self.done, self.seen, self.most_waiting = Event(), {}, 0

    def produce(self, session, rng, keys):
        session.execute(f"set default_transaction_isolation = '{self.level}'")
        for _ in range(TRANSACTIONS):
            with session.transaction():
                session.execute("select 1")
                for key in rng.choices(keys, k=rng.randint(1, 3)):
                    time.sleep(rng.random() * 0.01)
                    is_hurried = not self.is_calm and rng.random() < 0.2
                    session.execute(SUBMIT, key, "20 ms" if is_hurried else None)
            time.sleep(rng.random() * 0.02)

    def work(self, session, rng):
        # What was put back is due at once.
        session.execute("""
            update rdq.due set due_at = now() where task_id in
              (select task_id from rdq.due where due_at > now() for no key update skip locked)""")
        claims = session.claim(10)
        seen = {claim.task_id: session.value(WANTED, claim.task_id) for claim in claims}
        assert session.value(MOST, "IN_FLIGHT") <= 1
        self.most_waiting = max(self.most_waiting, session.value(MOST, "PENDING"))
        time.sleep(0.3 if claims and self.is_calm else rng.random() * 0.01)
        for claim in claims:
            if not self.is_calm and rng.random() < 0.4:
                session.fail(claim, rng.choice(["TRANSIENT", "PERMANENT"]))
            elif session.complete(claim):
                self.seen[claim.task_id] = seen[claim.task_id]

    def operate(self, session, rng):
        with session.transaction():
            if rng.random() < 0.1:
                session.start_run("cancel", states=["waiting", "retrying"])
            else:
                rng.choice([session.tick, session.redrive_all])()
            time.sleep(rng.random() * 0.05)

    def repeat(self, session, rng, act):
        while not self.done.is_set():
            act(session, rng)

    def start(self, function, seed, argument):
        session = self.open_session()
        return session.start(function, session, random.Random(seed), argument)

    def run(self, keys_of):
        acts = [self.work, self.work] + [self.operate] * (not self.is_calm)
        others = [self.start(self.repeat, -n, act) for n, act in enumerate(acts)]
        try:
            for call in [self.start(self.produce, n + 9, keys_of(n)) for n in range(PRODUCERS)]:
                call.result()
            wait_until(lambda: self.seen)
        finally:
            self.done.set()
        for call in others:
            call.result()

    def missed(self, session):
        return [task for task, seen in self.seen.items() if seen != session.value(WANTED, task)]


@pytest.fixture(params=["read committed", "repeatable read"])
def level(request, first):
    first.execute("create table wanted (task_id uuid)")
    return request.param


def test_no_producer_under_live_fails_over_keys_of_its_own(first, open_session, level):
    Stress(open_session, level, is_calm=False).run(lambda n: [f"{n}{key}" for key in "abc"])
    assert first.value("select count(*) from wanted") >= PRODUCERS * TRANSACTIONS


def test_no_producer_under_waiting_fails_and_no_change_is_missed(first, open_session, level):
    first.alter(dedupe_while="waiting")
    stress = Stress(open_session, level, is_calm=False)
    stress.run(lambda _: "abcdef")
    assert stress.missed(first) == []


def test_a_hot_key_leaves_no_more_waiting_tasks_than_it_has_producers(first, open_session, level):
    first.alter(dedupe_while="waiting")
    stress = Stress(open_session, level, is_calm=True)
    stress.run(lambda _: "a")
    assert stress.missed(first) == []
    # A task still counts as waiting until the claim that starts it has committed.
    assert 1 <= stress.most_waiting <= PRODUCERS + 1
