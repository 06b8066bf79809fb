"""JSON that keeps its numbers. What the server only passes on stays text, as a `msgspec.Raw`."""

from decimal import Decimal
from typing import Final

import msgspec

encode: Final = msgspec.json.Encoder(decimal_format="number").encode

decode: Final = msgspec.json.Decoder(float_hook=Decimal).decode
"""Looks into a `msgspec.Raw`. Fractions become `Decimal`, so `encode` loses no digit."""
