"""The conformance suites: one judges any worker process, the other any PostgreSQL."""
