"""``python -m rdq_server`` is ``rdq-server``."""

from rdq_server.command import main

main(prog_name="rdq-server")
