"""``rdq-runner dev``: a database, and a runner that restarts when the code changes."""
