"""Runs handlers that are HTTP or gRPC endpoints: calls them, and turns responses into outcomes."""
