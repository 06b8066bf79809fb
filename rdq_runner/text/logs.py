"""The log of a runner: one line an event, with fields that are safe to keep.

A line never contains a payload or headers, which may hold secrets. The same goes for the message
of an error, except with ``--log-errors``. The history of the task has them.

An application with its own log handlers gets ordinary records. Their message has the event and the
fields, which are also the attributes ``rdq_event`` and ``rdq_fields``. If there is no handler but
ours, the lines of a batch are formatted and written together without any records. That saves more
than a quarter of the runner's CPU time for tasks that succeed. What an error tracker may want is
always a record.

``rdq-runner run`` never waits for whoever reads its log: see `log_writer`. An application's own log
handlers are called in the runner's threads, so they should not block either.
"""

import json
import logging
import sys
import threading
import time
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal

from rdq_runner.text.log_writer import LogWriter
from rdq_runner.text.terminal import visible
from rdq_runner.text.urls import without_paths

LOGGER: Final = logging.getLogger("rdq_runner")

error_trackers: Final[list[Callable[[logging.LogRecord], None]]] = []
"""They get each error after it was logged. A log handler would turn every line into a record."""

Fields = Mapping[str, object]
LogFormat = Literal["json", "text"]
LogLevel = Literal["info", "warning", "error"]

# Limits for warnings that may be repeated endlessly, or may be about any number of names.
THROTTLE_SECONDS: Final = 60.0
MOST_WARNINGS: Final = 10

# They log the whole URL of a request or a retry, at the levels that `configure` turns on.
_HTTP_CLIENTS: Final = ("httpx", "urllib3")

# Text for what JSON cannot express, such as dates.
_ENCODER: Final = json.JSONEncoder(default=str)

# Not a context variable: passing that on would also hand the application's context to handlers.
_THREAD: Final = threading.local()


def log(level: int, event: str, **fields: object) -> None:
    """Log an event. Fields that are None are left out."""
    log_each(level, event, [fields])


def log_each(level: int, event: str, each: Iterable[Fields]) -> None:
    """Log an event once for each set of fields.

    :param each: it is read only if the log has this level.
    """
    if not LOGGER.isEnabledFor(level) or not (lines := list(each)):
        return
    if node := getattr(_THREAD, "node", None):
        lines = [{"node": node, **fields} for fields in lines]
    if (own := _only_handler(level)) and not _may_be_tracked(level):
        own.write(level, event, lines)
        return
    for fields in lines:
        message = _Message(event)
        message.fields = {name: value for name, value in fields.items() if value is not None}
        extra = {"rdq_event": event, "rdq_fields": message.fields}
        record = LOGGER.makeRecord(LOGGER.name, level, __file__, 0, message, (), None, "log", extra)
        LOGGER.handle(record)
        for track in error_trackers if level >= logging.ERROR else ():
            track(record)


def on_node(target: Callable[..., object], node: str | None = None) -> Callable[..., None]:
    """Return the target for a new thread whose events name a node, by default this thread's."""
    name = node or getattr(_THREAD, "node", None)

    def run(*arguments: object) -> None:
        _THREAD.node = name
        target(*arguments)

    return run


def configure(log_format: LogFormat, log_level: LogLevel) -> None:
    """Send all logs of the process, ours and those of other libraries, to standard error.

    It does nothing if the application has given the root logger a handler.

    :param log_level: leave out what is below this level.
    """
    handler = Lines(JsonFormatter() if log_format == "json" else TextFormatter())
    logging.basicConfig(level=log_level.upper(), handlers=[handler])


def receivers() -> list[logging.Handler]:
    """Return the log handlers to which rdq's records go."""
    found = LOGGER.handlers + (logging.getLogger().handlers if LOGGER.propagate else [])
    return [each for each in found if not isinstance(each, logging.NullHandler)]


def flush() -> None:
    """Write the remaining lines, before a process ends by ``os._exit``."""
    for own in _own_handlers():
        own.flush()


def left_out() -> int:
    """Return how many lines were dropped because nobody read them or the disk was full."""
    return sum(own.output.left_out for own in _own_handlers())


class LogThrottle:
    """Limits repeated warnings: each once in `seconds`, and `most` different ones in that time.

    Safe for threads.
    """

    def __init__(self, seconds: float = THROTTLE_SECONDS, most: int = MOST_WARNINGS) -> None:
        self._seconds, self._most = seconds, most
        self._lock = threading.Lock()
        self._until = 0.0
        self._logged: set[Hashable] = set()

    def allows(self, what: Hashable, *, always: bool = False) -> bool:
        """Whether to log a warning now.

        :param what: identifies the warning.
        :param always: the warning is logged in any case; only count it.
        """
        now = time.monotonic()
        with self._lock:
            if now >= self._until:
                self._until = now + self._seconds
                self._logged.clear()
            if not always and (what in self._logged or len(self._logged) >= self._most):
                return False
            self._logged.add(what)
            return True


class JsonFormatter(logging.Formatter):
    """Formats each event as a JSON object on one line, for machines. A stack is a field of it."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line of a record."""
        fields = dict(_fields(record))
        if record.exc_info:
            fields["stack"] = self.formatException(record.exc_info)
        beginning = self.beginning(record.created, record.levelname, record.name, _event(record))
        return self.line(beginning, fields)

    def beginning(self, created: float, level: str, logger: str, event: str) -> str:
        """Return the part of the line before the fields.

        :param created: seconds since 1970.
        """
        moment = datetime.fromtimestamp(created, UTC).isoformat(timespec="milliseconds")
        common = {"time": moment, "level": level.lower(), "logger": logger, "event": event}
        return f"{{{_members(common)}"

    def line(self, beginning: str, fields: Fields) -> str:
        """Return a whole line."""
        rest = _members(fields)
        return f"{beginning}, {rest}}}" if rest else f"{beginning}}}"


class TextFormatter(logging.Formatter):
    """Formats each event on one line for people, in local time. A stack follows on further lines.

    A value is quoted as in JSON if it could be misread or could look like another line.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Return the line of a record."""
        beginning = self.beginning(record.created, record.levelname, record.name, _event(record))
        line = self.line(beginning, _fields(record))
        if record.exc_info:
            line += "\n" + self.formatException(record.exc_info)
        return line

    def beginning(self, created: float, level: str, logger: str, event: str) -> str:
        """Return the part of the line before the fields.

        :param created: seconds since 1970.
        """
        moment = datetime.fromtimestamp(created, UTC).astimezone()
        event = _single(event if logger == LOGGER.name else f"{logger}: {event}")
        return f"{moment.strftime('%Y-%m-%d %H:%M:%S.%f')[:-3]} {level:<8} {event:<16}"

    def line(self, beginning: str, fields: Fields) -> str:
        """Return a whole line."""
        if stack := fields.get("stack"):
            below = [f"    {visible(line)}" for line in str(stack).splitlines()]
            return "\n".join([self.line(beginning, {**fields, "stack": None}), *below])
        rest = " ".join(
            [f"{name}={_quoted(value)}" for name, value in fields.items() if value is not None]
        )
        return f"{beginning} {rest}".rstrip()


class Lines(logging.Handler):
    """Writes lines with one of our formatters.

    :param stream: None means standard error.
    """

    def __init__(self, formatter: JsonFormatter | TextFormatter, stream: Any = None) -> None:
        super().__init__()
        self.output = LogWriter(sys.stderr if stream is None else stream, self._summary)
        self.lines = formatter
        self.setFormatter(formatter)

    def write(self, level: int, event: str, each: Sequence[Fields]) -> None:
        """Write a line for each set of fields, all at once."""
        self.output.write(self._text(level, event, each), len(each))

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record of any logger."""
        try:
            text = self.format(record) + "\n"
        except Exception as error:  # for example if the message does not fit its arguments
            fields = {"of": record.name, "error_type": type(error).__name__}
            text = self._text(logging.ERROR, "a record cannot be formatted", [fields])
        self.output.write(text, 1)

    def flush(self) -> None:
        """Wait a moment until the remaining lines are written."""
        self.output.flush()

    def close(self) -> None:
        """Write the remaining lines, and end the thread that writes."""
        self.output.close()
        super().close()

    def _summary(self, dropped: int) -> str:
        return self._text(logging.WARNING, "log lines were left out", [{"count": dropped}])

    def _text(self, level: int, event: str, each: Iterable[Fields]) -> str:
        beginning = self.lines.beginning(
            time.time(), logging.getLevelName(level), LOGGER.name, event
        )
        return "".join([self.lines.line(beginning, fields) + "\n" for fields in each])


class _Message(str):
    """The ``msg`` of a record: it equals the event, and prints with the fields.

    So filters and error trackers see one message for each event, and any formatter shows it all.
    """

    fields: Fields

    def __str__(self) -> str:
        return TextFormatter().line(super().__str__(), self.fields)


def _own_handlers() -> list[Lines]:
    return [own for own in logging.getLogger().handlers if isinstance(own, Lines)]


def _only_handler(level: int) -> Lines | None:
    """Return our handler if a record of this level would go to it unfiltered, and nowhere else."""
    match logging.getLogger().handlers:
        case [Lines() as own] if (
            LOGGER.propagate
            and not (LOGGER.handlers or LOGGER.filters or own.filters)
            and own.level <= level
            and own.formatter is own.lines
        ):
            return own
    return None


def _may_be_tracked(level: int) -> bool:
    """Whether an error tracker may want a record. Sentry adds no handler, but patches `logging`."""
    if level == logging.WARNING:
        return logging.Logger.callHandlers.__module__ != "logging"
    return level > logging.WARNING


def _event(record: logging.LogRecord) -> str:
    if record.name.startswith(_HTTP_CLIENTS):
        return without_paths(record.getMessage())
    return getattr(record, "rdq_event", None) or record.getMessage()


def _fields(record: logging.LogRecord) -> Fields:
    fields: Fields = getattr(record, "rdq_fields", {})
    return fields


def _members(fields: Fields) -> str:
    """Return fields as JSON without the braces. Those that are None are left out."""
    given = {name: value for name, value in fields.items() if value is not None}
    return _ENCODER.encode(given)[1:-1]


def _quoted(value: object) -> str:
    text = str(value)
    plain = text.isprintable() and text != "" and not set(text) & set(' "=')
    return text if plain else json.dumps(text, ensure_ascii=not text.isprintable())


def _single(text: str) -> str:
    return text if text.isprintable() else json.dumps(text)
