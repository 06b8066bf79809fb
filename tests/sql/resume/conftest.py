"""The stories are in plain modules, whose failed assertions should show their values too."""

import pytest

pytest.register_assert_rewrite(
    "tests.sql.resume.checkpoint", "tests.sql.resume.snooze", "tests.sql.resume.queues"
)
