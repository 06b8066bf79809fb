"""Options from flags, variables and the configuration file; `rdq-runner apply`."""
