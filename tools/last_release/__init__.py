"""Runs the last release's own tests against today's product."""
