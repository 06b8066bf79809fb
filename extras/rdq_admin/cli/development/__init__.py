"""``rdq-runner dev`` and ``console``: a database, a runner and a console for one developer."""
