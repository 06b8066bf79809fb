"""Runs real clients under real faults, and records a history for proof/checker."""
