"""Runs the last release's manual and examples on today's product."""
