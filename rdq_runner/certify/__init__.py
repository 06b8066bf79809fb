"""The conformance suite for workers: puts any worker process through trouble, and judges it."""
