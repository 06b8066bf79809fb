"""What a handler does with a SQLAlchemy session is committed with its task, or not at all."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
import pytest
from sqlalchemy import NullPool, create_engine, select, text
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.exc import IntegrityError, ResourceClosedError
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from rdq_runner import Handlers, Task, submit
from tests.runner.ordeals import registered
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import wait_until

Work = Callable[[Session], object]
both_kinds = pytest.mark.parametrize("is_async", [False, True], ids=["plain", "async"])


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "ledger"
    id: Mapped[int] = mapped_column(primary_key=True)
    note: Mapped[Any] = mapped_column(JSONB, default={"card": "secret"})


@pytest.fixture
def queue(queue: Queue) -> Queue:
    queue.alter(ladder=["1 hour"])
    queue.db.execute("create table ledger (id int primary key, note jsonb)")
    return queue


def handlers_of(*works: Work, is_async: bool, **options: Any) -> Handlers:
    """Return a handler for each function, under its name."""
    by_name = {work.__name__: work for work in works}

    def act(task: Task, session: Session) -> None:
        by_name[task.handler](session)

    async def act_async(task: Task, session: AsyncSession) -> None:
        await session.run_sync(by_name[task.handler])

    handlers = Handlers()
    options.setdefault("session", async_sessionmaker() if is_async else sessionmaker())
    for name in by_name:
        handlers.handler(name, transactional=True, **options)(act_async if is_async else act)
    return handlers


def attempted(queue: Queue, work: Work) -> tuple[Any, list[int]]:
    """Return the first attempt of a new task, and take out what it has left in the ledger."""
    task = queue.submit(work.__name__)
    wait_until(lambda: {"SUCCEEDED", "FAILED"} & {*queue.outcomes(task)})
    rows = queue.db.execute("delete from ledger returning id")
    return queue.history(task)[0], sorted(row[0] for row in rows)


def adds(session: Session) -> None:
    session.add(Entry(id=1))


def commits(session: Session) -> None:
    with session.begin():
        adds(session)
    assert session.scalar(select(Entry.note)) == {"card": "secret"}
    session.commit()


def closes(session: Session) -> None:
    with session:
        adds(session)
        session.flush()
        session.add(Entry(id=2))
    session.reset()


def commits_and_raises(session: Session) -> None:
    commits(session)
    raise ValueError


def leaves_a_duplicate(session: Session) -> None:
    commits(session)
    session.expunge_all()
    adds(session)


def ignores_a_failed_flush(session: Session) -> None:
    leaves_a_duplicate(session)
    with suppress(IntegrityError):
        session.flush()


def rolls_back_and_goes_on(session: Session) -> None:
    ignores_a_failed_flush(session)
    session.rollback()
    session.add(Entry(id=3))


def commits_the_connection(session: Session) -> None:
    commits(session)
    session.connection().commit()


def rolls_back_the_connection(session: Session) -> None:
    commits(session)
    session.connection().rollback()


def closes_the_connection(session: Session) -> None:
    commits(session)
    session.connection().close()


def loses_the_connection(session: Session) -> None:
    commits(session)
    session.execute(text("select pg_terminate_backend(pg_backend_pid())"))


@both_kinds
@pytest.mark.filterwarnings("ignore:nested transaction already deassociated")
def test_the_work_of_a_session_remains_if_and_only_if_the_task_succeeds(
    queue: Queue, start: Start, is_async: bool
) -> None:
    expected: dict[Work, tuple[str | None, list[int]]] = {
        commits_and_raises: ("ValueError", []),
        leaves_a_duplicate: ("sqlalchemy.exc.IntegrityError", []),
        ignores_a_failed_flush: ("sqlalchemy.exc.PendingRollbackError", []),
        loses_the_connection: ("sqlalchemy.exc.OperationalError", []),
        commits_the_connection: ("sqlalchemy.exc.ProgrammingError", []),
        rolls_back_the_connection: ("RuntimeError", []),
        closes_the_connection: ("RuntimeError", []),
        adds: (None, [1]),
        commits: (None, [1]),
        closes: (None, [1, 2]),
        rolls_back_and_goes_on: (None, [1, 3]),
    }
    start(handlers=handlers_of(*expected, is_async=is_async), concurrency=1)
    found = {work: attempted(queue, work) for work in expected}
    assert {work: (a.error_type, rows) for work, (a, rows) in found.items()} == expected
    assert found[loses_the_connection][0].error_class == "TRANSIENT"
    assert "secret" not in found[leaves_a_duplicate][0].stack


@both_kinds
def test_a_commit_of_the_session_is_taken_back_if_the_lease_was_lost(
    queue: Queue, start: Start, database: str, is_async: bool
) -> None:
    def act(session: Session) -> None:
        commits(session)
        with psycopg.connect(database, autocommit=True) as other:
            Queue(other).take_back(task)

    queue.alter(max_attempts=1)
    task = queue.submit("act")
    start(handlers=handlers_of(act, is_async=is_async))
    wait_until(lambda: [attempt for attempt in queue.history(task) if attempt.late_at])
    assert queue.history(task)[0].late_outcome == "RELEASED"
    assert queue.db.execute("select from ledger").fetchall() == []


@both_kinds
def test_a_timeout_ends_the_statement_and_the_transaction_of_a_session(
    queue: Queue, start: Start, is_async: bool
) -> None:
    def hangs(session: Session) -> None:
        commits(session)
        session.execute(text("select pg_sleep(600)"))

    start(handlers=handlers_of(hangs, is_async=is_async, timeout=0.5))
    attempt, rows = attempted(queue, hangs)
    assert (attempt.error_type, rows) == ("rdq_runner.TimedOut", [])
    queue.db.execute("set lock_timeout = '20s'; drop table ledger")


def test_a_task_that_is_submitted_through_the_session_shares_its_fate(
    queue: Queue, start: Start
) -> None:
    def submits(session: Session) -> None:
        submit(session, "next", "mail", "x")

    def submits_and_raises(session: Session) -> None:
        submits(session)
        commits_and_raises(session)

    queue.db.execute("select rdq.create_queue('next')")
    start(handlers=handlers_of(submits, submits_and_raises, is_async=False))
    for work in (submits, submits_and_raises):
        attempted(queue, work)
        assert queue.db.execute("select from rdq.tasks where queue = 'next'").rowcount == 1


def test_a_session_need_not_begin_by_itself(queue: Queue, start: Start) -> None:
    def begins(session: Session) -> None:
        with session.begin():
            adds(session)

    start(handlers=handlers_of(begins, is_async=False, session=sessionmaker(autobegin=False)))
    assert attempted(queue, begins)[1] == [1]


def test_a_session_cannot_write_through_another_engine(
    queue: Queue, start: Start, database: str
) -> None:
    other = create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(database), poolclass=NullPool
    )
    start(handlers=handlers_of(adds, is_async=False, session=sessionmaker(binds={Entry: other})))
    attempt, rows = attempted(queue, adds)
    assert "chose another connection" in attempt.message
    assert rows == []


def test_a_session_cannot_be_used_after_its_attempt(queue: Queue, start: Start) -> None:
    kept: list[Session] = []
    start(handlers=handlers_of(kept.append, is_async=False))
    attempted(queue, kept.append)
    with pytest.raises(ResourceClosedError):
        kept[0].execute(text("select"))


def test_a_hook_sees_the_failed_flush_of_a_session(queue: Queue, start: Start) -> None:
    tracked = []
    handlers = Handlers()

    @handlers.handler("enter", transactional=True, session=Session)
    def enter(task: Task, session: Session) -> None:
        session.add(Entry(id=task.json()["order"]))

    @handlers.around
    @contextmanager
    def track_errors(_: Task) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            tracked.append(type(error))
            raise

    start(handlers=handlers)
    queue.wait_for_outcomes("SUCCEEDED", queue.submit("enter", order=42))
    queue.wait_for_outcomes("FAILED", queue.submit("enter", order=42))
    assert tracked == [IntegrityError]


def test_a_session_that_does_not_fit_its_handler_is_refused() -> None:
    for is_async, session in [(True, sessionmaker()), (False, AsyncSession), (False, Session())]:
        with pytest.raises(TypeError, match="session does not fit"):
            handlers_of(adds, is_async=is_async, session=session)
    with pytest.raises(ValueError, match="needs transactional=True"):
        registered(print, session=Session)
