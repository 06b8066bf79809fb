"""``rdq-runner doctor``: looks for problems, and says how to solve them."""
