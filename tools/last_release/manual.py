"""The tests of the last release that type its manual or run its examples.

The paths and names are those of that release. Look through them when `history.LAST_RELEASE` moves
on: pytest refuses a name that is gone, but nothing finds a new test outside of the two folders.
"""

from typing import Final


def _of(file: str, *names: str) -> list[str]:
    return [f"tests/{file}::test_{name}" for name in names]


_SDK_PROGRAM: Final = "the_program_of_the_page_installs_works_and_shows_a_failure"
_SDK_UNIT_TEST: Final = "a_handler_is_tested_without_a_database"

TESTS: Final = (
    "tests/docs",
    "tests/examples",
    "tests/brokers/test_guide.py",
    "tests/calls/test_fastapi.py",
    "tests/plugin/test_plugin.py",
    "tests/runner/producers/stacks/test_guides.py",
    "tests/sql/handlers/test_cron.py",
    *_of("admin/certify/test_over_http.py", "the_example_passes_without_a_superuser"),
    *_of(
        "admin/cli/development/test_dev.py",
        "a_day_of_development_survives_mistakes_and_leaves_nothing_running",
    ),
    *_of(
        "brokers/test_rabbitmq_frameworks.py",
        "the_guides_app_has_a_handler_for_its_task",
        "what_celery_gave_up_in_an_outage_is_delivered_with_its_workers_setup",
    ),
    *_of(
        "runner/producers/stacks/test_django_tasks.py",
        "the_task_of_the_guide_is_mended_by_a_patch_and_outlasts_an_outage",
        "results_say_what_became_of_a_task_and_sentry_hears_once_of_its_death",
    ),
    *_of(
        "runner/tasks/test_after.py",
        "the_guide_tells_sentry_once_of_each_death_and_not_of_retries_or_probes",
    ),
    *_of(
        "runner/tasks/test_functions.py",
        "the_function_of_the_guide_outlasts_an_outage_and_is_mended_by_a_patch",
    ),
    *_of(
        "runner/tasks/test_hints.py",
        "the_guides_calls_do_not_take_a_maintenance_page_for_a_success",
    ),
    *_of("runner/test_otel.py", "the_guide_exports_spans_from_a_runner_and_from_its_child"),
    *_of("server/grpc/test_intake.py", "grpcurl_types_the_guide_by_reflection"),
    *_of("sdks/test_go.py", _SDK_PROGRAM, _SDK_UNIT_TEST),
    *_of(
        "sdks/test_java.py",
        _SDK_PROGRAM,
        _SDK_UNIT_TEST,
        "a_spring_kafka_listener_hands_over_and_moves_on_and_a_rollback_leaves_no_task",
    ),
    *_of(
        "sdks/test_typescript.py",
        _SDK_PROGRAM,
        _SDK_UNIT_TEST,
        "the_recipe_posts_events_to_a_chat",
        "the_adapters_of_the_page_join_their_transactions",
    ),
)

NOT_OF_THE_MANUAL: Final = (
    # They compare what is generated with its source, which is today's.
    "tests/docs/test_help_examples.py",
    "tests/docs/test_reference.py",
    "tests/docs/test_tables.py",
    # They check the pages or the benchmark, and not the product.
    "tests/docs/test_benchmarks.py",
    "tests/docs/test_casts.py",
    "tests/docs/test_links.py",
    "tests/docs/test_site.py",
)
"""Files of tests/docs that are left out."""
