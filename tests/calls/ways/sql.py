"""rdq.guard and rdq.work. The function posts with curl, as an extension for HTTP would."""

from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

import psycopg
from psycopg import sql
from psycopg.types.json import Jsonb
from psycopg_pool import ConnectionPool

from tests.calls.way import DONE, STORED, Way
from tests.sql.handlers.workers import SqlWorkers

CHARGE = """
create schema if not exists jobs;
drop function if exists jobs.charge;
create function jobs.charge("order" int, items text[] {new_argument}) returns void
language plpgsql as $$
declare
  body constant jsonb := jsonb_build_object('order', "order", 'items', items {new_field});
  answer record;
begin
  items := '{{}}';
  create temporary table answer (exit_code int, status int);
  execute format('copy answer from program %L (format csv)', format(
    'echo %s | base64 --decode | curl --silent --noproxy "*" --max-time %s --data-binary @-'
    ' --header "Idempotency-Key: %s" --write-out "%%{{exitcode}},%%{{http_code}}" %s || true',
    translate(encode(convert_to(body::text, 'UTF8'), 'base64'), E'\\n', ''), {timeout},
    current_setting('rdq.task_id'), {url}
  ));
  select * into strict answer from answer;
  drop table answer;
  if answer.exit_code = 7 then
    raise sqlclient_unable_to_establish_sqlconnection using message = 'the connection was refused';
  elsif answer.exit_code <> 0 then
    raise connection_failure using message = 'the partner has not answered';
  elsif answer.status = 503 then
    raise insufficient_resources using message = 'the partner is unavailable';
  elsif answer.status >= 400 then
    raise external_routine_exception using message = 'the partner has answered ' || answer.status;
  end if;
end $$;
"""


class Sql(Way):
    name = "sql"
    cannot: ClassVar = {
        "a_successful_call_opens_no_connection": "The guard runs in the session of its caller.",
        "a_failed_call_is_stored_although_the_database_is_away": (
            "The guard is a part of its caller's transaction."
        ),
    }

    def deploy(self):
        is_next = self.is_next_release
        statements = sql.SQL(CHARGE).format(
            new_argument=sql.SQL(", currency text default 'EUR'" if is_next else ""),
            new_field=sql.SQL(", 'currency', currency" if is_next else ""),
            timeout=self.timeout,
            url=self.partner_url,
        )
        with psycopg.connect(self.dsn) as db:
            db.execute(statements)

    def call(self, orders):
        def request(order):
            payload = {"currency": "EUR", **order} if self.is_next_release else order
            # A request always holds its connection, since the guard is a part of its transaction.
            with pool.connection() as db:
                query = "select rdq.guard(%s, 'jobs', 'charge', %s)"
                [(task_id,)] = db.execute(query, [self.queue, Jsonb(payload)])
            return STORED if task_id else DONE

        self.deploy()
        with ConnectionPool(self.dsn, open=False) as pool, ThreadPoolExecutor(len(orders)) as each:
            return [*each.map(request, orders)]

    def work(self):
        self.deploy()
        return SqlWorkers(self.dsn)


WAYS = [Sql]
