"""``python -m tools.demo [--keep] [--http | --partners | --brokers]``."""

import argparse
import os
import shlex
import sys
import time

from tools import demo
from tools.demo import failures, over_http, redrives, screen, signals
from tools.demo.stage import DATABASE, NotAsTold, Stage, private_server, set_up
from tools.postgres import Server, ServerError

LOG_LINES = 20


def main() -> int:
    """Return 0 if all came true, 1 if something did not, 130 after Ctrl-C."""
    parser = argparse.ArgumentParser(prog="python -m tools.demo", description=demo.__doc__)
    parser.add_argument(
        "--keep", action="store_true", help="leave the server running, however the demo ends"
    )
    story = parser.add_mutually_exclusive_group()
    story.add_argument("--http", action="store_true", help="tell the story of rdq-server instead")
    story.add_argument("--partners", action="store_true", help="tell that of five partners instead")
    story.add_argument("--brokers", action="store_true", help="tell that of RabbitMQ instead")
    options = parser.parse_args()
    keep: bool = options.keep
    signals.take_for_ctrl_c()
    try:
        with private_server(keep) as server:
            try:
                _play(server, options)
            finally:
                if keep:
                    _say_how_to_stop(server)
    except (NotAsTold, ServerError) as error:
        print(f"\nNot as told: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nInterrupted.", file=sys.stderr)
        return 130
    return 0


def _play(server: Server, options: argparse.Namespace) -> None:
    keep: bool = options.keep
    begin = time.monotonic()
    with set_up(server) as stage:
        screen.say("Look around meanwhile, from another terminal:")
        screen.show(
            f"{server.binaries / 'psql'} {shlex.quote(server.dsn(DATABASE))}\n"
            f"postgresql://postgres@127.0.0.1:{server.port}/{DATABASE}"
        )
        end = "stays at the end" if keep else "is removed at the end (it stays with --keep)"
        screen.say(f"The server {end}. The log of rdq is {stage.log}")
        try:
            if options.http:
                over_http.play(stage, keep)
            elif options.partners:
                # Only this story needs httpx.
                from tools.demo import partners

                partners.play(stage)
            elif options.brokers:
                # Only this story needs pika.
                from tools.demo import brokers

                brokers.play(stage)
            else:
                redrives.play(stage, failures.play(stage))
        except Exception:
            _show_log(stage)
            raise
    screen.say(f"All came true as told, in {time.monotonic() - begin:.0f} s.")


def _show_log(stage: Stage) -> None:
    if stage.log.exists():
        lines = stage.log.read_text().splitlines()[-LOG_LINES:]
        print(f"\nThe end of {stage.log}:", *lines, sep="\n", file=sys.stderr)


def _say_how_to_stop(server: Server) -> None:
    arguments = [server.binaries / "pg_ctl", "stop", "--silent", f"--pgdata={server.data}"]
    command = shlex.join(map(str, arguments))
    if os.geteuid() == 0:
        # PostgreSQL's programs refuse root.
        command = f"runuser -u {server.folder.owner()} -- {command}"
    if (pid := server.folder / "server.pid").exists():
        command = f"kill {pid.read_text()}; {command}"
    screen.say("The server still runs. To stop and remove it:")
    screen.show(f"{command} && rm -r {server.folder}")


if __name__ == "__main__":
    sys.exit(main())
