"""The commands for queues, lanes, tasks, retries, redrives, purges, tokens and the audit."""
