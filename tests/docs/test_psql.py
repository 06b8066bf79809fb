"""An operator who is not the owner types docs/operate/psql.md, and sees what the page shows."""

import re
from contextlib import closing
from uuid import uuid4

import pytest

from rdq_runner import Handlers, Permanent, Runner
from tests.docs.test_dead_letters import Psql
from tests.support.documents import fenced
from tests.support.waiting import wait_until

CAUSE = "5f0c2a9be1d47c36"
SHOP = """
    select rdq.create_queue('payments');
    create table orders as
    select n as id, case when n <= 50 then 'closed' else 'open' end as state,
      n || '@example.org' as email
    from generate_series(1, 600) n;
    grant select on orders to public;
    select rdq.submit('payments', 'charge', jsonb_strip_nulls(jsonb_build_object(
      'order', id, 'currency', case when id <= 350 then 'NOR' else 'NOK' end, 'customer',
      jsonb_build_object('email', case when id not between 351 and 500 then email end))))
    from orders
    """
ANOTHER_CAUSE = """
    select rdq.submit('payments', 'refund', jsonb_build_object('order', id))
    from (values (1), (400)) closed_and_open (id)
    """
OUTAGE = """
    select rdq.create_queue('webhooks', '{"recover": {"every": "1 hour"}, "max_attempts": 1}');
    select rdq.submit('webhooks', 'send', 'x', lane => 'globex') from generate_series(1, 12);
    select rdq.fail(task_id, claim_token, 'http.502', error_class => 'TRANSIENT')
    from rdq.claim('{webhooks}', 'test', 12)
    """

handlers = Handlers()


class Refused(Permanent):
    __module__ = "builtins"


@handlers.handler("charge")
def charge(task):
    order = task.json()
    if order["currency"] != "NOK" or "email" not in order["customer"]:
        raise Refused("the bank says 422")


@handlers.handler("refund")
def refund(task):
    raise Permanent("nothing was paid")


@pytest.fixture
def role(db):
    name = f"ada_{uuid4().hex}"
    db.execute(f"create role {name}")
    db.execute("select rdq.grant_access(%s, 'operator', '{payments,webhooks}')", [name])
    yield name
    db.execute(f"drop owned by {name}; drop role {name}")


@pytest.mark.slow
def test_the_incident_goes_as_the_page_tells(db, database, role, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    db.execute(SHOP)
    live = "select from rdq.tasks where status in ('PENDING', 'IN_FLIGHT')"
    busy = "select from rdq.runs where state = 'RUNNING' or undecided > 0"
    with Runner(database, queues=["payments"], handlers=handlers), closing(Psql(database)) as psql:
        wait_until(lambda: not db.execute(live).fetchall())
        [(cause,)] = db.execute("select cause from rdq.causes")
        answer = psql.paste(f"set role {role};")
        for language, shown in fenced("docs/operate/psql.md"):
            text = shown.replace(CAUSE, cause)
            if language == "text":
                assert text in answer
                continue
            if "patches =>" in text:
                db.execute(ANOTHER_CAUSE)
                wait_until(lambda: not db.execute(live).fetchall())
            if "rdq.recoveries" in text:
                left = db.execute("select handler, failing, dead from rdq.causes").fetchall()
                assert left == [("refund", 0, 2)]
                db.execute(OUTAGE)
                wait_until(
                    lambda: db.execute("select from rdq.tick(), rdq.recoveries()").fetchall()
                )
            if "import_tasks" in text:
                db.execute("select rdq.grant_access(%s, 'admin', '{payments}')", [role])
            wait_until(lambda: not db.execute(busy).fetchall(), 120)
            lines = psql.paste(text).splitlines()
            assert all(len(line) <= 120 for line in lines), lines
            answer = "".join(f"{line.rstrip()}\n" for line in lines)
            if "revert_run" in text:
                assert "10 tasks were taken back" in answer
        assert re.search(r"new +\| +50\n", answer)
        ended = "select succeeded, died from rdq.runs where verb = 'redrive' and state = 'DONE'"
        assert sorted(db.execute(ended)) == [(150, 0), (300, 0)]
        psql.paste("discard temp;")
