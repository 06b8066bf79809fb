"""The same handler for each kind of worker.

A payload is ``MILLISECONDS,SCRIPT``. The handler records its beginning, sleeps, records its end,
and does what the script's letter for this attempt says: ``t`` fails, ``p`` fails permanently, and
no letter succeeds. Variables name the database, the worker, its queues and its file.
"""
