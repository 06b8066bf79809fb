"""The console of ``rdq-runner console``, and of ``dev``, which starts it as a process."""
