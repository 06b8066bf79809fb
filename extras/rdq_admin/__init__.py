"""What people use to operate rdq: the command line, and what it shares with the server."""
