"""The gRPC API of ``proto/rdq/v1/rdq.proto``: another front end of the core."""
