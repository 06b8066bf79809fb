"""After any deploys and rollbacks, a task has the policy of the code that started last."""

import random

import pytest
from psycopg.types.json import Jsonb

pytestmark = pytest.mark.keeps_sessions

QUEUES = ("a", "b", "c")
HANDLERS = ("x", "y", "z")
DEFAULTS = {"max_attempts": 8, "ambiguous_attempts": 5, "vanish_limit": 3}
BANS = ("ambiguous_attempts", "vanish_limit")
STEPS = 30

SEEN = """
select t.handler, t.dedupe_key = 'own', t.max_attempts,
  p.max_attempts, p.ambiguous_attempts, p.vanish_limit,
  (select w.detail -> 'limits' from rdq.why(t.task_id) w limit 1)
from rdq.tasks t, rdq._task_policy(t.task_id) p
where t.queue = %s
"""
STORED = """
select array(select (xmin, ctid)::text from rdq.queue_setting order by 1), count(*) from rdq.audit
"""
UNUSED = "select from rdq._unused_declarations()"
OWN_ATTEMPTS = 6


class Model:
    """What each handler has in each queue, by where it comes from."""

    def __init__(self):
        pairs = [(queue, handler) for queue in QUEUES for handler in HANDLERS]
        self.code, self.kept, self.overruled = ({pair: {} for pair in pairs} for _ in range(3))
        self.named = dict.fromkeys(pairs)

    def start(self, queues, release):
        """Return the bans that the worker is told of."""
        told = {}
        for queue in queues:
            for handler, policy in release.items():
                pair = queue, handler
                before = self.kept[pair] | self.code[pair]
                self.kept[pair] = {k: 1 for k in BANS if before.get(k) == 1 and k not in policy}
                self.code[pair] = {k: v for k, v in policy.items() if k != "queue"}
                self.named[pair] = policy.get("queue")
                if self.kept[pair] and self.named[pair] in (None, queue):
                    told[pair] = self.kept[pair]
        return told

    def listed(self, queue):
        policies = {h: self.kept[queue, h] | self.code[queue, h] for h in HANDLERS}
        return {h: p for h, p in policies.items() if p and self.named[queue, h] in (None, queue)}

    def limits(self, pair, has_own):
        limits = {}
        for source, values in {
            "queue": DEFAULTS,
            "kept": self.kept[pair],
            "code": self.code[pair],
            "handlers": self.overruled[pair],
            "task": {"max_attempts": OWN_ATTEMPTS} if has_own else {},
        }.items():
            limits |= {key: {"value": value, "source": source} for key, value in values.items()}
        attempts, ambiguous = limits["max_attempts"], limits["ambiguous_attempts"]
        is_raised = attempts["source"] != "queue" and attempts["value"] > ambiguous["value"]
        if ambiguous["source"] == "queue" and is_raised:
            limits["ambiguous_attempts"] = attempts | {"implied_by": "max_attempts"}
        return limits


def some(draw, things):
    return draw.sample(things, draw.randint(1, len(things)))


def a_policy(draw):
    return {key: draw.choice((1, 1, 2, 7)) for key in DEFAULTS if draw.random() < 0.3}


def a_release(draw):
    named = [{}, {}, {"queue": draw.choice(QUEUES)}]
    return {handler: a_policy(draw) | draw.choice(named) for handler in some(draw, HANDLERS)}


def fill(db, queue):
    db.execute("select rdq.create_queue(%s)", [queue])
    for handler in HANDLERS:
        db.execute("select rdq.submit(%s, %s, 'x')", [queue, handler])
    own = "select rdq.submit(%s, 'x', 'x', dedupe_key => 'own', max_attempts => %s)"
    db.execute(own, [queue, OWN_ATTEMPTS])


def start(db, model, queues, release):
    declare = "select queue, handler, policy from rdq.declare_policies(%s, %s)"
    rows = db.execute(declare, [queues, Jsonb(release)]).fetchall()
    assert {(queue, handler): ban for queue, handler, ban in rows} == model.start(queues, release)
    before = db.execute(STORED).fetchall()
    assert db.execute(declare, [queues, Jsonb(release)]).fetchall() == rows
    assert db.execute(STORED).fetchall() == before


def recreate(db, model, queue):
    db.execute("select rdq.cancel(task_id) from rdq.tasks where queue = %s", [queue])
    db.execute("select rdq.purge(task_id) from rdq.tasks where queue = %s", [queue])
    db.execute("select rdq.drop_queue(%s)", [queue])
    fill(db, queue)
    model.overruled |= {(queue, handler): {} for handler in HANDLERS}


def check(db, model, queue):
    for handler, has_own, shown, *applied, explained in db.execute(SEEN, [queue]).fetchall():
        limits = model.limits((queue, handler), has_own)
        assert explained == limits
        assert applied == [limits[key]["value"] for key in DEFAULTS]
        assert shown == applied[0]
    listed = db.execute("select rdq.declared_policies(%s)", [queue]).fetchone()
    assert listed == (model.listed(queue),)


@pytest.mark.parametrize("seed", range(3))
def test_a_task_has_the_policy_of_the_last_code_and_why_says_so(connect, seed):
    db, draw, model = connect(), random.Random(seed), Model()
    releases = [a_release(draw) for _ in range(6)] + [{handler: {} for handler in HANDLERS}]
    for queue in QUEUES:
        fill(db, queue)
    for _ in range(STEPS):
        pair = queue, handler = draw.choice(QUEUES), draw.choice(HANDLERS)
        match draw.choices(("start", "overrule", "drop", "recreate"), (12, 3, 2, 1)):
            case ["start"]:
                start(db, model, some(draw, QUEUES), draw.choice(releases))
            case ["overrule"]:
                model.overruled[pair] = a_policy(draw)
                change = {"handlers": {handler: dict.fromkeys(DEFAULTS) | model.overruled[pair]}}
                db.execute("select rdq.alter_queue(%s, %s)", [queue, Jsonb(change)])
            case ["drop"]:
                had = bool(model.code[pair] | model.kept[pair])
                assert db.execute("select rdq.drop_policy(%s, %s)", pair).fetchone() == (had,)
                model.code[pair], model.kept[pair] = {}, {}
            case ["recreate"]:
                recreate(db, model, queue)
        check(db, model, queue)
        assert db.execute(UNUSED).fetchall() == []
    for queue in QUEUES:
        check(db, model, queue)
