"""Takes dead letters from brokers, and sends them back: the command `rdq-runner intake`.

Every decision is in sql/brokers. This package moves bytes, and only its `celery` is public.
"""
