"""Which tests are in which suite, and in which order the workers get them.

core      guards the guarantees, with only Python and any PostgreSQL.
          A test is in it unless it is marked `slow`, uses one of FIXTURES, or is listed
minimum   the core and the FRONT_ENDS without the tests of SQL, for the oldest versions of libraries
ci        all tests but those in THOROUGH
thorough  those
"""

from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from xdist.scheduler import LoadFileScheduling

TESTS = Path(__file__).parent

FIXTURES = {"chromium", "release_of", "start_pooler"}
# Each list has folders, files or file::test below tests/. The core does not import such folders and
# files, so they may use packages outside the extra `test`.
HEAVY = (
    # They need a browser, a proxy, another program, or another Python.
    "brokers",
    "cluster/citus",
    "deploy",
    "docs/test_http.py",
    "docs/test_site.py",
    "examples",
    "proof/test_chaos.py",
    "proof/test_model.py",
    "runner/callbacks/test_grpc.py",
    "runner/cli/doctor/test_command.py::*behind_a_pooler",
    "runner/database/test_pgbouncer.py",
    "runner/database/test_pooler_modes.py",
    "runner/schema/test_pooler.py",
    "runner/tasks/test_types.py",
    "sdks",
    "server/api/test_openapi.py",
    "server/console/test_every_page.py",
    "server/console/test_night.py",
    "server/console/test_pictures.py",
    "server/console/test_script.py",
    "server/console/test_updates.py",
    "server/core/*::test_behind_a*_pooler_*",
    "server/grpc",
    "server/signin/test_browser.py",
    "surface/test_surface.py::test_other_tools_*",
    "test_revision.py",
    # They need plpgsql_check, ICU, XML, IPv6 or Linux.
    "runner/cli/output/test_streams.py::test_a_full_disk_*",
    "runner/execution/test_children.py::test_nothing_outlives_a_runner_that_is_killed",
    "runner/monitoring/test_health.py::*ipv6*",
    "runner/schema/test_copies.py",
    "server/test_kills.py",
    "sql/races/test_collations.py",
    "sql/test_bodies.py",
    # They take long.
    "acceptance",
    "docs/test_administration.py",
    "docs/test_dead_letters.py",
    "docs/test_help_examples.py",
    "docs/test_psql.py",
    "docs/test_recipes.py",
    "docs/test_shell.py",
    "docs/test_tutorial.py",
    "runner/callbacks/test_deliveries.py",
    "runner/callbacks/test_inside.py",
    "runner/callbacks/test_lanes.py",
    "runner/callbacks/test_outcomes.py",
    "runner/callbacks/test_shortages.py",
    "runner/certify",
    "runner/cli/configuration/test_apply.py",
    "runner/cli/configuration/test_options.py",
    "runner/cli/dead_letters/test_edit.py",
    "runner/cli/dead_letters/test_redrive.py",
    "runner/cli/development/test_dev.py",
    "runner/cli/doctor/test_snapshots.py",
    "runner/cli/doctor/test_tables.py",
    "runner/cli/operate/test_bulk.py",
    "runner/cli/operate/test_redrives.py",
    "runner/cli/output/test_streams.py",
    "runner/cli/output/test_terminal.py",
    "runner/cli/test_night.py",
    "runner/cli/test_show_sql.py",
    "runner/execution/test_around.py",
    "runner/execution/test_attempts.py::*300_megabytes*",
    "runner/execution/test_children.py",
    "runner/execution/test_escapes.py",
    "runner/execution/test_execution_options.py",
    "runner/monitoring/test_gauges.py",
    "runner/monitoring/test_health.py",
    "runner/monitoring/test_metrics.py",
    "runner/monitoring/test_outputs.py",
    "runner/monitoring/test_recounts.py",
    "runner/monitoring/test_registry.py",
    "runner/producers/stacks/test_django.py",
    "runner/producers/stacks/test_guides.py",
    "runner/schema/test_install.py",
    "runner/schema/test_releases.py",
    "runner/schema/test_under_load.py",
    "runner/schema/test_uninstall.py",
    "runner/test_otel.py",
    "runner/test_start.py",
    "runner/testing/test_plugin.py",
    "runner/worker/test_recovery.py::*not_done_again[[]fast stop]",
    "runner/worker/test_recovery.py::*not_done_again[[]proxy that refuses]",
    "server/api/test_operate.py",
    "server/api/test_route_rights.py",
    "server/console/test_causes.py",
    "server/console/test_copies.py",
    "server/console/test_letters.py",
    "server/console/test_mistakes.py",
    "server/console/test_partners.py",
    "server/console/test_rights.py",
    "server/core/test_database.py",
    "server/http/test_abuse.py",
    "server/http/test_connections.py",
    "server/signin/test_passwords.py",
    "server/signin/test_sessions.py",
    "server/test_load.py",
    "server/test_rate.py",
    "../pgtap_tests/base/hardening/no_collation_*",
    "../pgtap_tests/engine/history/two_hundred_attempts_*",
    "../pgtap_tests/engine/maintain/no_crowd_*",
    "../pgtap_tests/engine/transition/a_call_reads_little_*",
    "sql/model/test_inputs.py",
    "sql/model/test_recovery.py",
    "sql/model/test_texts.py",
    "../pgtap_tests/letters/dead_letter/a_lane_or_a_part_*",
    "../pgtap_tests/letters/dead_letter/a_list_of_huge_*",
    "../pgtap_tests/letters/dead_letter/a_page_has_the_newest_*",
    "../pgtap_tests/letters/dead_letter/twelve_thousand_*",
    "../pgtap_tests/actions/redrive_run/a_cancelled_bulk_*",
    "../pgtap_tests/actions/redrive_run/a_large_bulk_*",
    "../pgtap_tests/actions/redrive_run/the_progress_says_*",
    "../pgtap_tests/causes/retrying/many_tasks_*",
    "sql/plans",
    "sql/races/test_open_transactions.py",
    "sql/races/test_rights.py",
    "sql/races/test_statistics.py",
    "sql/races/test_strangers.py",
)
FRONT_ENDS = ("runner/cli", "runner/operations", "server/api", "server/console", "server/signin")
# No version of a Python package changes these, and the references are made with the locked ones.
NOT_ON_MINIMUM = ("sql", "../pgtap_tests", "docs/test_reference.py")
THOROUGH = (
    # They repeat another test in another way, or with another release.
    "brokers/test_[kns]*::test_mistakes_are_named_*",
    "brokers/test_[ns]*::test_a_message_that_fails_three_times_*",
    "brokers/test_[ns]*::test_a_peek_takes_nothing_*",
    "brokers/test_[ns]*::test_nothing_is_lost_or_doubled_*",
    "brokers/test_[ns]*::test_success_is_presumed_*",
    "brokers/test_redis*::test_a_halted_redrive_*",
    "brokers/test_redis*::test_a_peek_takes_nothing_*",
    "brokers/test_redis*::test_success_is_presumed_*",
    "brokers/test_redis.py::*test_nothing_is_lost_or_doubled_*",
    "docs/test_dead_letters.py::*[[]tests/docs/commands.sh*]",
    "docs/test_help_examples.py::test_an_example_succeeds",
    "docs/test_http.py::*[[]typescript]",
    "examples/test_languages.py::test_the_worker_is_certified[[][pr]*]",
    "runner/certify/test_command.py::*[[]the example]",
    "runner/cli/configuration/test_options.py::*is_not_quoted[[][hx]*]",
    "runner/cli/operate/test_runs.py::test_with_yes_*[[][lr]*]",
    "runner/cli/test_show_sql.py::test_the_printed_sql_can_be_pasted_*",
    "runner/execution/test_execution.py::*ends_the_runner*[[]async*]",
    "runner/execution/test_execution.py::*takes_too_long*[[]sleep-[tp][hr][ro]*]",
    "runner/execution/test_execution.py::*takes_too_long*[[]spin-[at][sr]*]",
    "runner/producers/stacks/test_alembic.py::*what_migrate_does[[][ao]*]",
    "runner/schema/test_install.py::*[[]*with_yoyo*]",
    "runner/schema/test_install.py::test_any_way_after_any_other_*[[]*with_the_statement*]",
    "runner/schema/test_install.py::test_any_way_after_any_other_*[[]with_[!r]*-with_[!r]*]",
    "runner/schema/test_install.py::test_every_table_can_be_published[[]with_[!r]*]",
    "runner/schema/test_releases.py::*[[]with_[!r]*-4*",
    "runner/schema/test_releases.py::test_[!n]*[[]*2315e8f]",
    "runner/schema/test_releases.py::test_[!n]*[[]*4ff38f1]",
    "runner/schema/test_releases.py::test_[!n]*[[]*6a971a7]",
    "runner/schema/test_releases.py::test_[!n]*[[]*f4a9cc74]",
    "runner/schema/test_releases.py::test_every_*[[]with_[yt]*]",
    "runner/schema/test_releases.py::test_every_row_*[[]with_[!r]*-[!0]*]",
    "runner/schema/test_releases.py::test_no_installer_*[[][!04]*]",
    "runner/schema/test_releases.py::test_the_commands_of_a_release_*[[][4d]*]",
    "runner/schema/test_releases.py::test_the_submit_of_*[[][d4f]*]",
    "runner/schema/test_releases.py::test_what_a_user_built_*[[]function*]",
    "runner/schema/test_under_load.py::*[[]*[!0]]",
    "runner/schema/test_under_load.py::*[[][4d]*-*]",
    "runner/schema/test_upgrade.py::*[[]views1-*]",
    "runner/worker/test_notices.py::*are_busy[[]a bulk redrive]",
    "runner/worker/test_recovery.py::*not_done_again[[][fps]*]",
    "sdks/*::*[[]pooled]",
    "sdks/*::*[[]session]",
    "sdks/test_[gj]*::test_a_worker_leaves_nothing_in_a_pooler",
    "sdks/test_[gj]*::test_a_worker_refuses_an_older_schema",
    "sdks/test_[gj]*::test_a_worker_repeats_a_claim_*",
    "sdks/test_java.py::*pooler*",
    "sdks/test_typescript.py::*[[]cjs]",
    "server/console/test_copies.py::test_a_button_its_sql_*",
    "server/console/test_rights.py::test_a_capability_shows_*[[][ai]*]",
    "sql/model/test_recovery.py::*[[]1]",
    "sql/model/test_tasks.py::*[[]80]",
    "sql/plans/test_lanes.py::*a_blocked_lane[[][rbd]*]",
    "sql/races/test_rights.py::*[[]as_a_member*]",
    "sql/races/test_rights.py::*[[]by_an_option_*]",
    "sql/races/test_rights.py::*[[]by_set_local_role]",
    "sql/test_bodies.py::*[[][d4f]*]",
    "sql/test_pgtap.py::test_hostile",
    # They test what tests rdq.
    "acceptance/test_demo.py::test_an_end_that_differs_*",
    "docs/test_site.py::test_a_site_with_a_mistake_*",
    "proof/test_model.py::test_a_mutant_*",
    "runner/certify/test_over_http.py::test_a_wrong_worker_*",
    "runner/certify/test_wrong_workers.py",
    "surface/test_breaks.py::test_sql_may_gain_*",
    "surface/test_surface.py::test_other_tools_notice_*",
    # Each takes from ten seconds to minutes beside the others.
    "../pgtap_tests/base/hardening/no_collation_*",
    "acceptance/test_blame.py",
    "acceptance/test_dead_letters.py",
    "acceptance/test_demo.py::test_a_k*",
    "acceptance/test_demo.py::test_ctrl_c_while_*",
    "acceptance/test_demo.py::test_the_story_*",
    "acceptance/test_demo_console.py",
    "acceptance/test_lanes.py::*while_runners_are_killed",
    "acceptance/test_recovery.py::*[[]*-48]",
    "acceptance/test_recovery.py::test_a_partner_that_flaps_*",
    "acceptance/test_recovery.py::test_a_wrong_fix_*",
    "acceptance/test_recovery.py::test_of_five_*",
    "acceptance/test_recovery.py::test_ten_*",
    "acceptance/test_slow_start.py::*[[][ot]*]",
    "acceptance/test_slow_start.py::test_one_failed_*",
    "brokers/*::test_no_style_*",
    "brokers/schemas/test_kafka.py",
    "brokers/test_[!r]*::test_a_halted_redrive_*",
    "brokers/test_guide.py",
    "brokers/test_kafka.py::*behind_thousands_*",
    "brokers/test_kafka.py::test_a_letter_of_kafka_connect_*",
    "brokers/test_kafka.py::test_a_letter_of_spring_kafka_*",
    "brokers/test_rabbitmq_frameworks.py::test_an_unchanged_celery_*",
    "brokers/test_rabbitmq_frameworks.py::test_spring_*",
    "brokers/test_rabbitmq_frameworks.py::test_the_task_base_*",
    "deploy/test_kubernetes.py",
    "docs/test_administration.py",
    "docs/test_benchmarks.py::test_a_command_*",
    "docs/test_http.py::test_the_guide_leads_*",
    "docs/test_installs.py::test_an_install_*",
    "docs/test_psql.py",
    "docs/test_recipes.py::test_five_partners_*",
    "docs/test_reference.py::test_the_pictures_*",
    "docs/test_shell.py",
    "docs/test_site.py::test_a_browser_*",
    "docs/test_tutorial.py",
    "examples/test_languages.py::test_the_receiver_*",
    "proof/test_chaos.py::test_a_history_*",
    "proof/test_model.py::test_every_state_is_explored_*",
    "proof/test_model.py::test_every_step_is_reached_*",
    "runner/callbacks/test_outcomes.py::*rest_is_malformed",
    "runner/certify/test_postgres.py::test_a_further_signal_*",
    "runner/certify/test_postgres.py::test_behind_a_pooler_*",
    "runner/certify/test_postgres.py::test_the_next_run_names_*",
    "runner/cli/dead_letters/test_export.py::*in_flat_memory",
    "runner/cli/development/test_dev.py::test_a_day_*",
    "runner/cli/doctor/test_snapshots.py::test_a_standby_and_its_slot_*",
    "runner/cli/doctor/test_tables.py::*beside_full_tables",
    "runner/cli/doctor/test_tables.py::test_tables_as_rdq_fills_them_*",
    "runner/cli/operate/test_erase.py::test_no_term_reaches_the_log_*",
    "runner/cli/output/test_streams.py::test_force_color_*",
    "runner/execution/test_escapes.py::test_a_fork_*",
    "runner/producers/stacks/test_django.py::*end_with_the_sandbox",
    "runner/producers/stacks/test_django.py::test_a_role_that_a_pooler_*",
    "runner/producers/stacks/test_guides.py",
    "runner/schema/test_copies.py",
    "runner/schema/test_uninstall.py::*of_others_along",
    "runner/schema/test_wheel.py",
    "runner/test_refused_runners.py::test_a_late_patch_*",
    "runner/test_shutdown.py::test_five_deployments_*",
    "runner/testing/test_plugin.py::*on_an_embedded_server_*",
    "runner/testing/test_plugin.py::*with_xdist_*",
    "sdks/*::test_the_page_tests_a_handler",
    "sdks/*::test_the_sdk_passes_its_own_tests",
    "sdks/test_go.py::test_the_wait_in_a_pooler_*",
    "sdks/test_java.py::test_a_spring_kafka_*",
    "sdks/test_java.py::test_the_starter_migrates_*",
    "sdks/test_script.py::*[[][fg]*]",
    "sdks/test_story.py",
    "sdks/test_typescript.py::test_the_adapters_*",
    "server/api/test_openapi.py::test_schemathesis_*",
    "server/api/test_route_rights.py::test_a_standby_*",
    "server/console/test_copies.py::test_on_a_standby_*",
    "server/console/test_copies.py::test_the_sql_and_the_commands_*",
    "server/console/test_edits.py::test_a_browser_without_scripts_*",
    "server/console/test_every_page.py",
    "server/console/test_letters.py::test_links_work_under_a_prefix_*",
    "server/console/test_letters.py::test_what_a_page_prints_*",
    "server/console/test_night.py",
    "server/console/test_pictures.py",
    "server/console/test_runs.py::test_a_read_only_console_under_a_prefix_*",
    "server/console/test_script.py::test_[!t]*",
    "server/console/test_updates.py",
    "server/grpc/test_intake.py::test_a_generated_go_client_*",
    "server/grpc/test_intake.py::test_the_command_explains_*",
    "server/signin/test_browser.py",
    "server/test_kills.py",
    "sql/model/test_inputs.py",
    "sql/model/test_tasks.py::test_lanes_*",
    "sql/plans/test_dry_run.py",
    "sql/plans/test_flood.py",
    "sql/plans/test_lanes.py::test_the_low_water_hides_*",
    "sql/plans/test_looks.py::*a_million_dead_letters*",
    "sql/plans/test_pages.py",
    "sql/plans/test_redrive_progress.py",
    "sql/plans/test_retrying.py",
    "sql/plans/test_sent_leases.py",
    "sql/plans/test_standing.py",
    "sql/races/test_open_transactions.py::test_nobody_waits_*",
    "sql/races/test_statistics.py",
)
LEFT_OUT = {"core": HEAVY + FRONT_ENDS, "minimum": HEAVY + NOT_ON_MINIMUM, "ci": THOROUGH}
# The only skips that --no-skips lets pass: Debian has no package of .NET, and none of Citus.
MAY_SKIP = ("examples/test_languages.py::*[[]csharp]", "cluster/citus/*")

LONG = ("tests/proof", "tests/acceptance", "tests/sdks", "tests/brokers", "tests/examples")
PGTAP = "[pgtap_tests/"


def pytest_addoption(parser):
    group = parser.getgroup("rdq")
    group.addoption(
        "--suite",
        choices=[*LEFT_OUT, "thorough", "all"],
        default="all",
        help="which tests to run, see tests/suites.py; by default all",
    )
    group.addoption("--no-skips", action="store_true", help="fail if a test is skipped")
    group.addoption(
        "--pgtap", action="append", metavar="PATH", help="of pgTAP, only this file or folder"
    )


def is_listed(name, patterns):
    """Say whether a path, or path::test[parameters], is one of the patterns or inside one."""
    rests = ("", "/*", "::*", "[[]*")
    return any(fnmatchcase(name, pattern + rest) for pattern in patterns for rest in rests)


def is_in(suite, item):
    name = f"{item.path.relative_to(TESTS)}::{item.nodeid.partition('::')[2]}"
    if item.name.startswith("test_usual["):
        name = "../" + item.callspec.params["file"]
    is_thorough = is_listed(name, THOROUGH)
    if suite in ("ci", "thorough"):
        return is_thorough == (suite == "thorough")
    is_heavy = item.get_closest_marker("slow") or FIXTURES.intersection(item.fixturenames)
    return not (is_thorough or is_heavy or is_listed(name, LEFT_OUT[suite]))


def pytest_ignore_collect(collection_path, config):
    if collection_path.is_relative_to(TESTS):
        name = str(collection_path.relative_to(TESTS))
        return is_listed(name, LEFT_OUT.get(config.option.suite, ())) or None
    return None


def pytest_collection_modifyitems(config, items):
    if (suite := config.option.suite) != "all":
        chosen = {item: is_in(suite, item) for item in items}
        config.hook.pytest_deselected(items=[item for item in items if not chosen[item]])
        items[:] = [item for item in items if chosen[item]]
    # Long files go first and pgTAP last, so that all workers end together.
    items.sort(key=lambda i: (not i.nodeid.startswith(LONG)) + (PGTAP in i.nodeid))


class ByFile(LoadFileScheduling):
    """A file stays on one worker, to share its fixtures. Each pgTAP file goes by itself."""

    def _split_scope(self, nodeid):
        return nodeid if PGTAP in nodeid else super()._split_scope(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    config.option.loadscopereorder = False
    return ByFile(config, log)


def _refuse_skip(report, config):
    is_skip = report.skipped and not hasattr(report, "wasxfail")
    may_skip = any(fnmatchcase(report.nodeid, f"tests/{pattern}") for pattern in MAY_SKIP)
    if is_skip and config.option.no_skips and not may_skip:
        report.outcome = "failed"
        report.longrepr = f"{report.longrepr[-1]} (a skip is a failure under --no-skips)"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return _refuse_skip((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _refuse_skip((yield), collector.config)
