"""Kafka records with a schema: the intake stores them as JSON, and encodes an edit again.

wire.py      where a record names its schema
registry.py  asks the registry
records.py   decodes and encodes a message, with a codec for each schema
codec.py     what avro.py, protobuf.py and json_schema.py have in common

Only wire.py and codec.py work without the extra `schemas`.
"""
