"""The commands `rdq-runner dlq`: list, inspect, redrive, edit and purge dead letters."""
