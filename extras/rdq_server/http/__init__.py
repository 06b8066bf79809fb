"""What the REST API and the console share: bodies, streams, problems and serving."""
