"""The pages and their actions. Each module lists its own in ``ROUTES``."""
