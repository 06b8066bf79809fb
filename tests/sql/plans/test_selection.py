"""A selection by cause fingerprints each retrying task once, and equal failures together."""

import json

import pytest

TASKS = 1_100
_FAIL = r"""
select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(jsonb_build_object(
  'type', 'Down', 'class', 'TRANSIENT', 'message', message,
  'stack', repeat(E'  File "/app/shop.py", line 7, in send\n    post()\n', 9) || 'Down: ' || message
)))
from rdq.claim('{q}', 'w', 500), format(%s, convert_from(payload, 'UTF8')) message
having count(*) > 0
"""
_CALLS = "select funcname, sum(calls) from pg_stat_xact_user_functions group by 1"


def backlog(db, message):
    """Make one task in eleven fail for another reason, and return a filter for the rest."""
    db.execute("""select rdq.create_queue('q', '{"backoff_base": "1 hour"}')""")
    db.execute(
        """select rdq.submit('q', case n %% 11 when 0 then 'other' else 'h' end, n::text)
           from generate_series(1, %s) n""",
        [TASKS],
    )
    while db.execute(_FAIL, [message]).fetchall():
        pass
    [(cause,)] = db.execute("select cause from rdq.causes() where handler = 'h' limit 1")
    return json.dumps({"queue": "q", "fingerprint": cause})


def calls(db, call, selection):
    db.execute("set track_functions = 'pl'; select pg_stat_force_next_flush()")
    with db.transaction(force_rollback=True):
        assert db.execute(f"select matched from rdq.{call}", [selection]).fetchone() == (1000,)
        return dict(db.execute(_CALLS).fetchall())


def test_each_call_selects_once_also_beside_a_rival(db):
    selection = backlog(db, "no answer for order %s")
    [(seen,)] = db.execute("select jsonb_build_object('seen_at', now())::text")
    db.execute("""select rdq.create_queue('elsewhere');
        select rdq.submit('elsewhere', 'rival', 'x') from generate_series(1, 30);
        select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{elsewhere}', 'w', 30);
        select rdq.start_run('redrive', '{"handler": "rival"}')""")
    for call in (
        "preview_run('redrive', %s)",
        "preview_run('cancel', %s)",
        f"start_run('redrive', %s, '{seen}')",
    ):
        assert calls(db, call, selection)["_live"] == 1, call


@pytest.mark.parametrize(("message", "most"), [("no answer", 4), ("order %s", TASKS)])
def test_equal_failures_share_a_fingerprint_and_equal_stacks_their_frames(db, message, most):
    counted = calls(db, "start_run('redrive', %s)", backlog(db, message))
    assert counted["_fingerprint"] <= most
    assert counted["_frames"] <= 2


def test_many_attempts_get_the_fingerprints_that_each_gets_alone(db):
    backlog(db, "status %s")
    [(together, alone)] = db.execute("""
        select rdq._causes_of(array_agg(handler), array_agg(attempt), array_agg(reason)),
          array_agg(rdq._cause_of(handler, attempt, reason))
        from (select a from rdq.attempt a where message like 'status 50_' union all select null) f,
          lateral (
            select case when change = '{}' then f.a else jsonb_populate_record(f.a, change) end
            from jsonb_array_elements('[{}, {}, {"error_type": null}, {"stack": null},
              {"error_type": null, "outcome": "VANISHED"}, {"detail": {"rdq_cause": "x"}}]') change
          ) c (attempt),
          unnest('{h,H}'::text[]) handler, unnest('{EXPIRED,null}'::text[]) reason""")
    assert together == alone
    assert db.execute("select rdq._causes_of(null, null)").fetchone() == ([],)
