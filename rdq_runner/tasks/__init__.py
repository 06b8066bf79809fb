"""Tasks, how a handler is called, and the ways in which an attempt can end."""
