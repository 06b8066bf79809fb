"""What every front end of the server shares. It knows no HTTP.

A front end has one `runtime.Runtime`, and makes a `client.Client` for each request. With that it
calls `submit`, `tasks`, `runs`, `long_poll` and `reports`, or runs any statement. It translates
`errors` into the statuses of its protocol.
"""
