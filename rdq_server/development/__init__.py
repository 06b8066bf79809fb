"""The console of ``rdq-runner dev``, which starts this package as a process."""
