"""Pictures of the command line for the documentation: real commands in a terminal, as SVG."""

import io
import os
import pty
import re
import subprocess
import sys
import termios
from contextlib import suppress
from pathlib import Path
from typing import Final

import psycopg
from rich.console import Console
from rich.text import Text

FOLDER: Final = Path(__file__).parents[1] / "docs/assets"
COLUMNS: Final = 100
UUID: Final = "01980000-0000-7000-8000-000000000001"
QUESTION: Final = "[y/N]: "

COMMANDS: Final = {
    "causes": "rdq-runner causes",
    "dlq-redrive": "rdq-runner dlq redrive --error-type ConnectionError",
    "top": "rdq-runner top --once",
}
"""By the name of the picture, in the order in which they run: each sees what was done before."""

SCENE: Final = """
select rdq.create_queue('mails'), rdq.create_queue('payments', '{"max_attempts": 1}');

create function pg_temp.die(version text, number integer, error_type text, message text)
returns void language sql
begin atomic
  select rdq.submit('payments', 'charge', '{}'::json) from generate_series(1, number);
  select f.*
  from rdq.claim('{payments}', 'app-1:4242', number, code_version => version) c
  cross join lateral
    rdq.fail(c.task_id, c.claim_token, error_type, message, error_class => 'TRANSIENT') f;
end;
select pg_temp.die('v41', 100, 'ConnectionError', 'the bank at 10.0.0.7 does not answer');
select pg_temp.die('v42', 37, 'KeyError', '''currency''');
select pg_temp.die('v41', 4, 'CardExpired', 'card 4711 has expired');
update rdq.dead set dead_at = dead_at - interval '3 hours' where error_type <> 'KeyError';
update rdq.dead set dead_at = dead_at - interval '1 hour' where error_type = 'KeyError';

select rdq.submit('mails', 'welcome', '{}'::json) from generate_series(1, 12);
select rdq.submit('mails', 'newsletter', '{}'::json, run_at => now() + interval '1 day')
from generate_series(1, 60);
select count(*) from rdq.claim('{mails}', 'app-1:4242', 3, lease => '1 hour');

-- Last, because claims would slow a listed runner that fails so often.
select
  rdq.runner_seen('app-1:4242', 'app-1', null, 'v42', '{mails,payments}', 8, 3),
  rdq.runner_seen('app-2:1717', 'app-2', null, 'v42', '{mails,payments}', 8, 0);
-- Within its first second, a time is shown as "now".
update rdq.runner set started_at = started_at - interval '2 seconds';
"""

# Rich's own template loads a font from elsewhere.
SVG: Final = """\
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}">
  <style>
    .{unique_id}-matrix {{ font: {char_height}px/{line_height}px monospace; }}
    .{unique_id}-title {{ font: 18px system-ui, sans-serif; }}
    {styles}
  </style>
  <defs>{lines}</defs>
  {chrome}
  <g transform="translate({terminal_x}, {terminal_y})">
    {backgrounds}
    <g class="{unique_id}-matrix">
    {matrix}
    </g>
  </g>
</svg>
"""


def take(dsn: str) -> dict[Path, str]:
    """Return each picture with its path, taken in a database whose queues are empty."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(SCENE.encode())
    return {
        FOLDER / f"{name}.svg": _picture(name, command, _run(dsn, command))
        for name, command in COMMANDS.items()
    }


def text_of(picture: str) -> str:
    """Return what there is to read in a picture, without the space between words."""
    return re.sub(r"\s|&#160;|─", "", "".join(re.findall(r"<text[^>]*>([^<]*)", picture)))


def _run(dsn: str, command: str) -> str:
    """Run a command in a terminal. If it asks, answer yes, and return what it printed so far."""
    primary, secondary = pty.openpty()
    termios.tcsetwinsize(secondary, (50, COLUMNS))
    process = subprocess.Popen(
        ["sh", "-c", command.replace("rdq-runner", f"{sys.executable} -m rdq_runner", 1)],
        # Nothing is inherited: COLUMNS or NO_COLOR, for example, would change the picture.
        env={"PATH": os.environ["PATH"], "RDQ_DSN": dsn, "TERM": "xterm-256color"},
        stdin=secondary,
        stdout=secondary,
        stderr=secondary,
    )
    os.close(secondary)
    output = b""
    with suppress(OSError):  # the other end is closed
        while read := os.read(primary, 65536):
            output += read
            if output.endswith(QUESTION.encode()):
                os.write(primary, b"y\n")
    os.close(primary)
    text = output.decode().replace("\r\n", "\n")
    assert process.wait() == 0, text
    before, question, _ = text.partition(QUESTION)
    return f"{before}{question}y" if question else text


def _picture(name: str, command: str, output: str) -> str:
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), highlight=False)
    console.print(Text(f"$ {command}", "bold"))
    console.print(Text.from_ansi(_steady(output).rstrip()))
    return console.export_svg(title="rdq-runner", code_format=SVG, unique_id=name)


def _steady(output: str) -> str:
    """Replace what differs from run to run: ids, the time, and ages in seconds."""
    output = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", UUID, output)
    output = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ", "2026-01-31 18:00:00Z", output)
    # As wide as before, so that the next column stays in its place.
    return re.sub(r"\b[\d.]+s\b( ago)?", lambda age: f"2s{age[1] or ''}".ljust(len(age[0])), output)
