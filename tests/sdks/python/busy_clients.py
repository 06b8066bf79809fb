"""A worker with more clients than clients.py, and more ways to raise. See test_busy_python.py."""

import asyncio
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import botocore.config
import clients
import django.conf
import django.db
import grpc
import requests
import sqlalchemy
import sqlalchemy.ext.asyncio
import urllib3

from rdq_runner import Handlers, Runner

django.conf.settings.configure()
RETRY = urllib3.Retry(1, allowed_methods=None, status_forcelist=range(400, 600))


def with_requests_retry(url, seconds, **_):
    with requests.Session() as session:
        session.mount(url, requests.adapters.HTTPAdapter(max_retries=RETRY))
        session.post(url, timeout=seconds)


def with_urllib3_retry(url, seconds, **_):
    urllib3.PoolManager().request("POST", url, timeout=seconds, retries=RETRY)


def with_boto3_upload(url, **_):
    config = botocore.config.Config(retries={"total_max_attempts": 1})
    with clients.making_a_client:
        client = clients.AWS.client("s3", endpoint_url=url, config=config)
    client.upload_file(__file__, "bucket", "key")


def with_boto3_proxy(url, **_):
    config = botocore.config.Config(proxies={"http": url}, retries={"total_max_attempts": 1})
    with clients.making_a_client:
        # The variable no_proxy has only the other name of this machine.
        endpoint = f"http://localhost:{urlsplit(url).port}"
        client = clients.AWS.client("sqs", endpoint_url=endpoint, config=config)
    client.list_queues()


async def with_grpc_aio(url, seconds, **_):
    async with grpc.aio.insecure_channel(urlsplit(url).netloc) as channel:
        await channel.unary_unary("/shop.Bank/Charge")(b"", timeout=seconds)


def with_django(url, sql, **_):
    place = urlsplit(url)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": place.path[1:]}
    database |= {"HOST": place.hostname, "PORT": place.port} if not sql else {}
    connection = django.db.ConnectionHandler({"default": database})["default"]
    try:
        connection.cursor().execute(sql)
    finally:
        connection.close()


async def with_sqlalchemy_asyncpg(url, sql, **_):
    engine = sqlalchemy.ext.asyncio.create_async_engine(
        url.replace(":", "+asyncpg:", 1), poolclass=sqlalchemy.NullPool
    )
    async with engine.begin() as connection:
        await connection.exec_driver_sql(sql)


CLIENTS = vars(clients) | globals()
raised = {}


def make(call):
    if inspect.iscoroutine(result := CLIENTS[f"with_{call['client']}"](**call)):
        asyncio.run(result)


def make_all(how, calls):
    if how == "together":
        with ThreadPoolExecutor() as pool:
            futures = [pool.submit(make, call) for call in calls]
        raise ExceptionGroup("", [future.exception() for future in futures])
    try:
        make(calls[0])
    except Exception as error:
        if how == "wrapped":
            raise RuntimeError("not charged") from error
        if how == "in its except":
            make(calls[1])
        raise


def call(task):
    # Making a client takes longer than an attempt, so later attempts raise the error of the first.
    if task.id not in raised:
        try:
            make_all(**task.json())
        except Exception as error:
            raised[task.id] = error
    raise raised[task.id]


handlers = Handlers()
handlers.handler("plain")(call)
handlers.handler("http_errors", http_errors=True)(call)
handlers.handler("statuses", http_errors={500: "TRANSIENT", 529: "AMBIGUOUS", 503: "PERMANENT"})(
    call
)
handlers.handler("errors", errors={Exception: "AMBIGUOUS"})(call)
handlers.handler("both", errors={Exception: "PERMANENT"}, http_errors=True)(call)

if __name__ == "__main__":
    with Runner("", queues=["q"], handlers=handlers, concurrency=32):
        threading.Event().wait()
