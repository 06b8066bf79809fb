"""The cost of a declaration grows with handlers plus queues, and not with their product."""

from psycopg.types.json import Jsonb

from tests.support import pages

HANDLERS = 1000
QUEUES = 250
# A row for each handler in each queue would take more than twenty times this.
MOST_PAGES = 25 * (HANDLERS + QUEUES)
MOST_PAGES_OF_A_LOOKUP = 12


def test_a_thousand_policies_on_250_queues_are_stored_once(db):
    create = "select rdq.create_queue('q' || n) from generate_series(1, %s) n"
    db.execute(create, [QUEUES])
    first = {f"h{n}": {"max_attempts": 10 + n, "vanish_limit": 1} for n in range(HANDLERS)}
    deploys = {
        "first start": first,
        "restart": first,
        "one changed": first | {"h0": {"max_attempts": 3}},
        "rollback": {handler: {} for handler in first},
    }
    for name, policies in deploys.items():
        with db.transaction(), pages.counted(db) as touched:
            db.execute("select from rdq.declare_policies(null, %s)", [Jsonb(policies)])
        assert touched.pages <= MOST_PAGES, name
        assert db.execute("select count(*) from rdq.declared_policy").fetchone() == (HANDLERS,)
    audited = "select count(*) from rdq.audit where action = 'declare_policy'"
    assert db.execute(audited).fetchone() == (3 * QUEUES,)

    db.execute("vacuum rdq.queue_setting, rdq.declared_policy")
    for _ in range(2):  # The first round makes the plans.
        with db.transaction(), pages.counted(db) as touched:
            policy = db.execute("select vanish_limit from rdq._handler_policy('q7', 'h7')")
    assert policy.fetchone() == (1,)
    assert touched.pages <= MOST_PAGES_OF_A_LOOKUP
