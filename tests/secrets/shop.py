"""Ordinary handlers, whose libraries fail on the payload and quote it."""

import os

import httpx
import psycopg
import pydantic
import requests
import sqlalchemy
from requests.adapters import HTTPAdapter

from rdq_runner import Handlers, Snooze
from tests.secrets.marks import KEY, PASSWORD

handlers = Handlers()


class Charge(pydantic.BaseModel):
    card: int = pydantic.Field(lt=0)
    email: int
    token: int
    name: int
    cents: int


def connect():
    return psycopg.connect(os.environ["SHOP_DSN"])


def url(service, task):
    return f"http://shop:{PASSWORD}@{os.environ[service]}/charges/{task.json()['token']}"


def query(task):
    return {"api_key": KEY, "email": task.json()["email"]}


@handlers.handler("not-null")
def insert(task):
    with connect() as db:
        db.execute(
            "insert into charges values (%(card)s, %(email)s, %(token)s, %(name)s)", task.json()
        )


@handlers.handler("unique")
def insert_twice(task):
    with connect() as db:
        db.execute("insert into customers values (%(email)s), (%(email)s)", task.json())


@handlers.handler("sqlalchemy")
def insert_by_engine(task):
    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://", creator=connect, poolclass=sqlalchemy.NullPool
    )
    statement = sqlalchemy.text("insert into charges values (:card, :email, :token, :name)")
    with engine.begin() as db:
        db.execute(statement, task.json())


@handlers.handler("pydantic")
def validate(task):
    Charge(**task.json())


@handlers.handler("requests")
def get(task):
    with requests.Session() as session:
        session.trust_env = False
        session.get(url("SHOP_BANK", task), params=query(task)).raise_for_status()


@handlers.handler("refused")
def get_twice(task):
    with requests.Session() as session:
        session.trust_env = False
        session.mount("http://", HTTPAdapter(max_retries=1))
        session.get(url("SHOP_AWAY", task), params=query(task))


@handlers.handler("httpx")
def post(task):
    with httpx.Client(trust_env=False, verify=False, timeout=None) as client:
        answer = client.post(url("SHOP_BANK", task), params=query(task), json=task.json())
    try:
        answer.raise_for_status()
    except httpx.HTTPStatusError as error:
        raise RuntimeError(f"the bank says {answer.text}") from error


@handlers.handler("snooze")
def wait(task):
    task.save_checkpoint(task.json())
    raise Snooze(86400, reason=f"no answer from {task.json()['email']}")
