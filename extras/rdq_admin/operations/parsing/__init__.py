"""Reads what people type, paste or save: times, ids, files and payloads."""
