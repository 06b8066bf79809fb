"""The one way to act on many tasks: a request, its preview, its run, and how that is steered."""
