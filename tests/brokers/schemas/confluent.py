"""Confluent's own serializers, in their own environment: ``confluent.py FOLDER KIND REGISTRY``.

Each line of stdin is an order to serialize, or the hex of a record to deserialize.
"""

import json
import sys
from datetime import UTC, datetime
from decimal import Decimal

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
AVRO = {
    "type": "record",
    "name": "shop.Order",
    "fields": [
        {"name": "order_no", "type": "long"},
        {"name": "currency", "type": "string"},
        {
            "name": "amount",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        },
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-millis"}]},
    ],
}
JSON = {
    "title": "shop.Order",
    "type": "object",
    "properties": {"order_no": {"type": "integer"}, "currency": {"type": "string"}},
}


def codec(kind, registry):
    """Return how to make a record's object, the serializer, the deserializer, and how to read."""
    # Each kind is imported only when it is used, since that is most of the work.
    own = {"subject.name.strategy.type": "TOPIC"}
    if kind == "AVRO":
        from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

        more = {"amount": Decimal("19.90"), "at": NOON}
        serializer = AvroSerializer(registry, json.dumps(AVRO), conf=own)
        return lambda order: order | more, serializer, AvroDeserializer(registry, conf=own), dict
    if kind == "JSON":
        from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer

        serializer = JSONSerializer(json.dumps(JSON), registry, conf=own)
        return dict, serializer, JSONDeserializer(None, None, registry, own), dict
    from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
    from order_pb2 import Order

    return (
        lambda order: Order(**order, at=NOON, customer={"name": "Kim"}),
        ProtobufSerializer(Order, registry, own),
        ProtobufDeserializer(Order, own, registry),
        lambda order: {field.name: value for field, value in order.ListFields()},
    )


if __name__ == "__main__":
    folder, kind, url = sys.argv[1:]
    sys.path.append(folder)
    make, serialize, deserialize, read = codec(kind, SchemaRegistryClient({"url": url}))
    context = SerializationContext(f"orders-{kind}", MessageField.VALUE)
    for line in sys.stdin:
        if line.startswith("{"):
            print(serialize(make(json.loads(line)), context).hex())
        else:
            print(json.dumps(read(deserialize(bytes.fromhex(line), context)), default=str))
