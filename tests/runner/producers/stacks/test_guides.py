"""Each stack's section of the guide to producers is added to a small shop, and gets orders paid."""

import pytest

from tests.conftest import Connection
from tests.runner.producers.stacks.projects import Project

RUN = "rdq-runner run --queue payments --handlers handlers --until-idle"

DJANGO = (
    """# mysite/settings.py, at the end
import os

INSTALLED_APPS += ["shop"]
DATABASES["default"] = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
""",
    """# shop/models.py
from django.db import models

class Order(models.Model):
    paid = models.BooleanField(default=False)
""",
    """# shop/tests.py
from django.db import connection
from django.test import TestCase
from shop.orders import place_order

class OrderTests(TestCase):
    def test_an_order_submits_its_charge(self):
        place_order()
        with connection.cursor() as cursor:
            cursor.execute("select queue, handler from rdq.tasks")
            self.assertEqual(cursor.fetchall(), [("payments", "charge")])
""",
)

SQLALCHEMY = (
    """# models.py
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

engine = create_engine("postgresql+psycopg://", pool_pre_ping=True)
Session = sessionmaker(engine)

class Base(DeclarativeBase):
    pass

class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    paid: Mapped[bool] = mapped_column(default=False)
""",
    """# migrations/env.py
from alembic import context
from models import Base, engine
from rdq_runner.alembic import include_name

with engine.connect() as connection:
    context.configure(
        connection, target_metadata=Base.metadata, include_schemas=True, include_name=include_name
    )
    with context.begin_transaction():
        context.run_migrations()
""",
    """# place_order_async.py
import asyncio
from models import Order
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from rdq_runner import submit_async

async def main():
    engine = create_async_engine("postgresql+asyncpg://")
    async with AsyncSession(engine) as session, session.begin():
        order = Order()
        session.add(order)
        await session.flush()
        await submit_async(session, "payments", "charge", {"order": order.id})
    await engine.dispose()

asyncio.run(main())
""",
    """# handlers.py
from models import Order, Session
from rdq_runner import Handlers

handlers = Handlers()

@handlers.handler("charge", transactional=True, session=Session)
def charge(task, session):
    session.get_one(Order, task.json()["order"]).paid = True
""",
)

ASYNCPG = (
    """# handlers.py
import asyncpg

from rdq_runner import Handlers

handlers = Handlers()
pool = None


@handlers.handler("charge")
async def charge(task):
    global pool
    pool = pool or await asyncpg.create_pool(min_size=0)
    await pool.execute("update orders set paid = true where id = $1", task.json()["order"])
""",
    """# main.py
import asyncio
import asyncpg
from orders import place_order

async def main():
    async with asyncpg.create_pool(min_size=1) as pool:
        await pool.execute("create table orders (id serial, paid boolean)")
        await place_order(pool)

asyncio.run(main())
""",
)


@pytest.fixture(autouse=True)
def empty_database(db: Connection) -> None:
    db.execute("drop schema rdq, rdq_migrations cascade")


def assert_paid(db: Connection, table: str, orders: int) -> None:
    assert db.execute(f"select paid from {table}".encode()).fetchall() == [(True,)] * orders
    assert db.execute("select outcome from rdq.attempt").fetchall() == [("SUCCEEDED",)] * orders


def test_django_migrates_submits_runs_and_tests(project: Project, db: Connection) -> None:
    project.type("django-admin startproject mysite .\npython manage.py startapp shop")
    for file in DJANGO:
        project.write(file)
    project.follow("Django")
    assert_paid(db, "shop_order", 1)
    assert "payments" in project.type("python manage.py rdq queue list")
    assert "Ran 1 test" in project.type("python manage.py test")


def test_alembic_installs_and_both_kinds_of_session_submit(
    project: Project, db: Connection
) -> None:
    project.type("alembic init migrations")
    for file in SQLALCHEMY:
        project.write(file)
    project.follow("SQLAlchemy and Alembic")
    project.type("alembic upgrade head\nalembic revision --autogenerate -m orders")
    project.type("alembic upgrade head\nalembic check")
    project.type(f"python place_order.py\npython place_order_async.py\n{RUN}")
    assert_paid(db, "orders", 2)


def test_asyncpg_submits_and_serves_a_handler(project: Project, db: Connection) -> None:
    for file in ASYNCPG:
        project.write(file)
    project.follow("asyncpg")
    project.type(f"rdq-runner migrate\nrdq-runner queue create payments\npython main.py\n{RUN}")
    assert_paid(db, "orders", 1)
