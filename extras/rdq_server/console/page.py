"""What a page can do: read its request, run statements as the visitor, and say what to show.

A page is a function from a `Page` to a `View`. An action is one that calls `Page.do` and returns
`Page.done`. Either may raise a `Problem`. If that refuses a form, the form comes back with what was
typed, and with a mark at the problem's `field`. Otherwise it is shown in place of the page.
"""

import copy
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from fnmatch import fnmatchcase
from typing import Any, Final, Self
from urllib.parse import quote, unquote, urlencode
from uuid import UUID, uuid4

from psycopg.types.json import Jsonb
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.types import Scope

from rdq_admin.operations import statements
from rdq_admin.operations.filter_keys import SCALARS, WORDS
from rdq_admin.operations.limits import MOST_COUNTED
from rdq_admin.operations.parsing import ids, times
from rdq_admin.operations.statements import Statement
from rdq_server.console import sent, zones
from rdq_server.console.counts import KEEP_SECONDS, Counted, Counts
from rdq_server.console.text import clip, sentence
from rdq_server.core.database import Person, Row, Unchanged
from rdq_server.core.errors import Error, Unauthenticated
from rdq_server.http.problems import Problem
from rdq_server.http.service import Service
from rdq_server.signin import SignIn, origins

ROWS: Final = 50
MESSAGE_COOKIE: Final = "rdq-message"
# Part of the cache's key, so that no server shows counts from before the visitor's last action.
ACTION_COOKIE: Final = "rdq-action"
ZONE_COOKIE: Final = "rdq-zone"


class View:
    """A template with its values. It also gets `page`, `title`, and the macros of ui.html as `ui`.

    :param later: returns the values that take long. The browser gets the frame of the page first.
    :param live: seconds between updates, for browsers that run the script.
    """

    def __init__(
        self,
        template: str,
        title: str,
        *,
        later: Callable[[], Awaitable[dict[str, Any]]] | None = None,
        live: float | None = None,
        http_status: int = 200,
        **values: Any,
    ) -> None:
        self.template, self.title, self.values = template, title, values
        self.later, self.live, self.http_status = later, live, http_status


class Preview(Exception):
    """Ends an action whose form has only asked which statement it would run."""


class Again(Exception):
    """Ends a POST that has more to show. The page at `address`, or at its own, gets its `form`."""

    def __init__(self, address: str | None = None) -> None:
        self.address = address


class Page:
    """One request. `now` is the database's time at its beginning.

    `counted_at` is the time of the oldest count that it has used. `unchanged` is what the database
    has said if its action changed nothing.
    """

    def __init__(self, request: Request, service: Service, sign_in: SignIn, counts: Counts) -> None:
        self.service, self.sign_in, self._counts = service, sign_in, counts
        self.origin, self.prefix = origins.own_origin(request), origins.prefix(request)
        self._take(request)
        self.kept_forms = sent.kept(self.cookie(sent.COOKIE))
        self.person: Person | None = None
        self.access: dict[str, list[str]] = {}
        self.now, self.read_only = datetime.now(UTC), False
        self.ran: list[Statement] = []
        self.warnings: set[str] = set()
        self.has_redacted_errors = False
        self.counted_at = self.now
        self.unchanged: str | None = None

    def _take(self, request: Request) -> None:
        self.request, self.form = request, QueryParams()
        self.path = "/" + request.scope["path"].removeprefix(f"{unquote(self.prefix)}/").lstrip("/")
        given = request.query_params.multi_items()
        self.query = QueryParams([pair for pair in given if pair[0] != sent.PARAMETER])
        self.sent: sent.Sent | None = None
        self.own_address: str | None = None
        """The address under which the browser keeps this page, because its form is large."""

    def with_scope(self, scope: Scope) -> Self:
        """Return another page for the same visitor."""
        other = copy.copy(self)
        other._take(Request(scope))
        other.ran, other.warnings = [], set()
        return other

    def owner(self) -> tuple[str, str] | None:
        """Return whose forms these are. Without the database, the session's cookie says so."""
        session = self.sign_in.cookie.read(self.request)
        who = self.person or (session if session and not session.has_expired() else None)
        return (who.role, who.actor) if who else None

    def recall(self) -> None:
        """Take back the form that the address names."""
        # A page on another port of this host can set the cookie, and then link to its form.
        if self.request.headers.get("sec-fetch-site") in ("same-site", "cross-site"):
            return
        wanted = self.request.query_params.get(sent.PARAMETER)
        for each in self.kept_forms:
            if each.id == wanted and each.owner in (None, self.owner()):
                if each.is_stub:
                    self.own_address = self.here(**{sent.PARAMETER: each.id})
                else:
                    self.take_back(each)

    def take_back(self, form: sent.Sent) -> None:
        """Show a form again. The page can read it as `form`, unless another address refused it."""
        self.sent = form
        if not form.mistake or form.action == self.url(self.path):
            self.form = form.form

    @property
    def mistake(self) -> sent.Mistake | None:
        """Why the form that comes back was refused."""
        return self.sent.mistake if self.sent else None

    def forget_forms(self, response: Response) -> None:
        """Take the earlier forms for this path out of the cookie, now that one has succeeded."""
        own = self.url(self.path)
        others = [form for form in self.kept_forms if form.action.partition("?")[0] != own]
        if (left := sent.cookie(others, response)) != self.cookie(sent.COOKIE):
            self.set_cookie(response, sent.COOKIE, left, sent.KEEP_SECONDS if left else 0)

    async def begin(self) -> None:
        """Ask the database for its time and for the visitor's rights."""
        [clock], [identity], access = await self._run(
            statements.NOW, statements.IDENTITY, statements.query("my_access")
        )
        self.now, self.read_only, self.ran = clock["now"], identity["read_only"], []
        self.counted_at = self.now
        self.access = {row["capability"]: row["queues"] for row in access}
        self.require("viewer")

    async def ask_about_errors(self, queue: str | None) -> None:
        """Find out for `ui.withheld` whether errors are redacted in a queue, or else in any."""
        [[row]] = await self._run(statements.call("errors_are_redacted", queue=queue))
        self.has_redacted_errors = row["errors_are_redacted"]

    def may(self, capability: str, *queues: str | None) -> bool:
        """Whether to offer something, in one of these queues or in any. The database decides."""
        if self.read_only and capability not in ("viewer", "inspector"):
            return False
        return any(self._has(capability, queue) for queue in queues or [None])

    def may_in_all(self, capability: str, queues: Iterable[str | None]) -> bool:
        """Whether the visitor has a capability in each of these queues, also if it is read-only."""
        return all(self._has(capability, queue) for queue in queues)

    def require(self, capability: str, queue: str | None = None) -> None:
        """Raise a 403 unless the visitor `may`."""
        if not self.may(capability, queue):
            if self.read_only and capability in self.access:
                raise Problem(403, "nothing can be changed from here", code="read_only")
            raise Problem(403, f"this needs the capability {capability}", code="RD007")

    def get(self, name: str) -> str | None:
        """Return a value of the path, the form or the query. An empty one is None."""
        return self.request.path_params.get(name, self.form.get(name, self.query.get(name))) or None

    def parse[Value](self, name: str, kind: Callable[[str], Value]) -> Value | None:
        """Return a value as `int`, `whole_id`, `page.moment` or the like, or raise a 400."""
        try:
            return kind(given.strip()) if (given := self.get(name)) else None
        except (ValueError, OverflowError) as error:
            detail = f"the value of {name} is not valid"
            if kind != self.moment:
                raise Problem(400, detail, field=name) from None
            hint = "Give an age such as 30m, 3h or 7d, or a time such as 18:00 or 2026-01-31 18:00."
            raise Problem(400, f"{detail}: {error}", hint, field=name) from None

    def id(self, name: str) -> UUID:
        """Return an id of the path, or raise a 404."""
        try:
            return ids.whole_id(self.request.path_params[name])
        except ValueError:
            raise Problem(404, "there is no page at this address") from None

    def moment(self, text: str, since: datetime | None = None) -> datetime:
        """Read a time, or an age such as ``3h``.

        A time without a zone is in the one that its form has named. In a link, it is in UTC.
        An age of whole minutes counts from the last full minute, so that its counts can be cached.
        """
        zone = zones.named(self.get("zone") or "UTC")
        typed, now = times.moment(text, zone=zone or UTC), self.now
        if not (zone or typed.is_zoned):
            raise ValueError("the server does not know your time zone, so add UTC or an offset")
        if text[:1].isdigit() and not typed.clock and not typed.shift % timedelta(minutes=1):
            now = now.replace(second=0, microsecond=0)
        return typed.resolve(now, since).astimezone(UTC)

    @property
    def zone(self) -> tzinfo:
        """The zone in which the visitor reads and types times. The script sets its cookie."""
        return zones.named(self.get("zone") or self.request.cookies.get(ZONE_COOKIE)) or UTC

    def local(self, given: datetime | str | None, *, is_exact: bool = False) -> str:
        """Write a time in the visitor's zone. Any other text, such as an age, stays as it is."""
        if isinstance(given, str):
            with suppress(ValueError, OverflowError):
                if (typed := times.absolute(given, zone=UTC)).at and typed.is_zoned:
                    given = typed.at
        if isinstance(given, datetime):
            return zones.written(given, self.zone, is_exact=is_exact)
        return given or ""

    def span(self) -> dict[str, datetime | None]:
        """Return ``since`` and ``until`` of the request."""
        since, until = self.parse("since", self.moment), self.parse("until", self.moment)
        return {"since": since, "until": until and self.moment(self.get("until") or "", since)}

    def filters(self, *others: str) -> dict[str, Any]:
        """Return the filter of dead letters that the request gives.

        Ignoring a part of it would select more than was meant. So a key of the query is refused
        if it is repeated, or is neither a filter nor one of `others`.
        """
        known = [key.name for key in SCALARS]
        for name in self.query.keys() - {"after", "zone", *others}:
            if self.query.getlist(name)[1:] or not (name in known or name.startswith("utm_")):
                hint = f"The address can have each of these once: {', '.join(known)}."
                raise Problem(400, f'the filter "{clip(name, 30)}" is unknown or repeated', hint)
        given: dict[str, Any] = {name: self.get(name) for name in known}
        given["fingerprint"] = ids.digits(given["fingerprint"] or "") or given["fingerprint"]
        given |= {name: given[name].upper() for name in WORDS if given[name]}
        given |= self.span()
        given["redrive_id"] = self.parse("redrive_id", ids.whole_id)
        return {name: value for name, value in given.items() if value is not None}

    def seen(self, at: datetime | None = None, others: Iterable[str] = ()) -> dict[str, Any]:
        """Return the filter without what died after one looked: now, or at the time of a count."""
        return statements.until_at_most(self.filters(*others), at or self.now)

    def url(self, path: str, /, *segments: object, **query: object) -> str:
        """Return an address of the console, as in ``url("/tasks", id, "edit", after=None)``."""
        given = {
            name: value.isoformat() if isinstance(value, datetime) else value
            for name, value in query.items()
            if value not in (None, "")
        }
        whole = "/".join([quote(path), *(quote(str(each), safe="") for each in segments)])
        return f"{self.prefix}{whole}?{urlencode(given, doseq=True, safe=':')}".removesuffix("?")

    def here(self, **changes: object) -> str:
        """Return the address of this page with other values in its query. None removes one."""
        query = {name: list(filter(None, self.query.getlist(name))) for name in self.query}
        form = {sent.PARAMETER: self.sent.id} if self.sent else {}
        return self.url(self.path, **{**query, **form, **changes})

    def back(self) -> str:
        """Return the address of the console's page from which the visitor came."""
        before = self.request.headers.get("referer", "")
        return origins.inside(self.request, before.removeprefix(self.origin))

    async def read(self, *batch: Statement) -> list[list[Row]]:
        """Run statements in one read-only transaction, and list them at the foot of the page."""
        self.ran += batch
        return (await self._run(statements.ONLY_READ, *batch, warnings=self.warnings))[1:]

    async def rows(self, statement: Statement) -> list[Row]:
        """`read` one statement."""
        return (await self.read(statement))[0]

    async def listed(self, function: str, filters: Row, size: int = ROWS) -> Row:
        """Read the page of a list that ``after`` asks for, as `paged` returns it."""
        read = statements.filtered(function, filters, max_rows=size + 1, after=self.get("after"))
        return paged(await self.rows(read), size=size)

    async def total(self, listed: Row, counting: Callable[..., Statement]) -> int | None:
        """Count the rows of all pages, up to one above `MOST_COUNTED`; None if that takes too long.

        :param listed: this page, as `paged` returns it.
        :param counting: returns a statement whose one value is the count, given ``max_rows``.
        """
        if not (listed["after"] or self.get("after")):
            return len(listed["rows"])
        rows = await unless_slow(self.rows(counting(max_rows=MOST_COUNTED + 1)))
        return next(iter(rows[0].values())) if rows else None

    async def counted(self, statement: Statement) -> Counted:
        """`read` a slow statement, unless somebody with the same role and rights just has."""

        async def count() -> Counted:
            warnings: set[str] = set()
            batch = (statements.ONLY_READ, statements.NOW, statement)
            _, [clock], rows = await self._run(*batch, warnings=warnings)
            return Counted(rows, clock["now"], frozenset(warnings))

        self.ran.append(statement)
        rights = (self.person and self.person.role, repr(self.access))
        last_action = self.cookie(ACTION_COOKIE)
        # The repr of a Jsonb leaves out all but its beginning.
        values = {n: v.obj if isinstance(v, Jsonb) else v for n, v in statement.arguments.items()}
        key = (rights, statement.text, repr(values), last_action)
        is_update = self.request.headers.get("accept") == "text/event-stream"
        counted = await self._counts.get(key, count, is_update)
        self.warnings |= counted.warnings
        self.counted_at = min(self.counted_at, counted.at)
        return counted

    async def rehearse(self, statement: Statement) -> list[Row]:
        """Run a dry run that cannot be `read`, because it writes and then rolls back."""
        self.ran.append(statement)
        return (await self._run(statement))[0]

    async def do(self, statement: Statement) -> list[Row]:
        """Run the statement of an action. Nothing else can change the database."""
        if "preview" in self.query:
            raise Preview(statement)
        self.ran.append(statement)
        warnings: set[str] = set()
        try:
            [rows] = await self._run(statement, warnings=warnings)
        finally:
            self._counts.clear()
        self.unchanged = next((each for each in warnings if isinstance(each, Unchanged)), None)
        return rows

    def done(self, message: str, url: str, warn: bool = False) -> Response:
        """Redirect after an action. The message travels in a cookie, which no link can set."""
        if self.unchanged:
            message, warn = sentence(self.unchanged), True
        response = RedirectResponse(url, 303)
        value = quote(clip(message, 300), safe="") + ":warn" * warn
        self.set_cookie(response, MESSAGE_COOKIE, value, 30)
        self.set_cookie(response, ACTION_COOKIE, uuid4().hex, 3 * KEEP_SECONDS)
        return response

    def set_cookie(self, response: Response, name: str, value: str, seconds: int) -> None:
        """Set a cookie that no script can read."""
        secure = self.request.scope["scheme"] == "https"
        name, path = self._cookie_name(name), "/" if secure else self.prefix or "/"
        response.set_cookie(name, value, seconds, path=path, secure=secure, httponly=True)

    def cookie(self, name: str) -> str:
        """Return what `set_cookie` has set, or an empty text."""
        return self.request.cookies.get(self._cookie_name(name), "")

    def _cookie_name(self, name: str) -> str:
        # Any host of the same domain can set a cookie without this prefix, and so could put a form
        # or a message into somebody's hands. Browsers take it only with HTTPS and the path "/".
        return f"__Host-{name}" if self.request.scope["scheme"] == "https" else name

    def _has(self, capability: str, queue: str | None) -> bool:
        return any(
            queue is None or fnmatchcase(queue, glob.replace("[", "[[]"))
            for glob in self.access.get(capability, ())
        )

    async def _run(self, *batch: Statement, warnings: set[str] | None = None) -> list[list[Row]]:
        if self.person is None:
            raise Unauthenticated()
        return await self.service.database.run(self.person, *batch, warnings=warnings)


def paged(rows: list[Row], key: str = "page", size: int = ROWS) -> Row:
    """Make a page of up to ``size + 1`` rows; the last only shows that there is a next page."""
    return {"rows": rows[:size], "after": rows[size - 1][key] if rows[size:] else None}


async def unless_slow[Value](reading: Awaitable[Value]) -> Value | None:
    """Return what a page can do without, or None if reading it runs into the timeout."""
    try:
        return await reading
    except Error as error:
        if error.code != "57014":
            raise
        return None


Handler = Callable[[Page], Awaitable[View | Response]]
Routes = dict[str, Handler]
"""By method and path, such as ``GET /tasks/{task_id}``."""
