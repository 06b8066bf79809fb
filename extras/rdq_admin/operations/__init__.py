"""The statements and the wording that the command line and the server share."""
