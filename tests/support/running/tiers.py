"""A pytest plugin that assigns every test to exactly one tier, and selects and orders the tests of a run.

CONTRIBUTING.md describes the tiers.
"""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest_plugins = ["tests.support.running.rewriting"]

TIERS = ("default", "integration", "extended", "safety", "soak")
DEFAULT, INTEGRATION, EXTENDED, SAFETY, SOAK = TIERS
TIER_OF_MARKER = {"smoke": DEFAULT, "integration": INTEGRATION, "safety": SAFETY, "soak": SOAK}
INTEGRATION_FIXTURES = {
    "compiled_extension",
    "consilium_cluster",
    "one_node",
    "two_nodes",
    "two_private_nodes",
    "browsers",
    "browser_program",
    "node_program",
    "test_data",
    "java_command",
    "node_tools",
    "web_packages",
}
"""A test that uses one of these fixtures is an integration test without a marker."""
INTEGRATION_MODULE = re.compile(r"^pytestmark = (\[\s*)?pytest\.mark\.(cluster|integration)\b", re.MULTILINE)
PARTS = {
    "portal": r"tests/(portal|web)/|tests/cluster/test_demo",
    "applications": r"src/consilium/applications/",
    "cluster-a-f": r"tests/cluster/test_[a-f]",
    "cluster-g-z": r"tests/cluster/",
    "crashes": r"tests/safety/",
    "simulation": r"tests/simulation/",
    "gateway": r"tests/unit/(gateway|ingest)/",
    "other": r"",
}
"""The parts in which `.ci/full` runs the extended tier. A file belongs to the first part that matches its path."""
POSTGRESQL = "postgresql"
"""The further part that repeats tests of any file on PostgreSQL."""
PERMITTED_SKIP = re.compile(r"CONSILIUM_TEST_DATA|^(Skipped: )?(this (machine|system|Python)|only root) ")
"""The reasons that `--strict-skips` accepts: third-party data is absent, or the machine lacks a capability."""
SEED = pytest.StashKey[int | None]()
ALL_FILES = pytest.StashKey[set[tuple[str, str]]]()
"""Each pair of a tier and a file that has tests in it. It is only set if the run has collected the whole project."""


def tier_of(item: pytest.Item) -> str:
    """Return the tier of a test. The marker `extended` moves only integration tests, so a mixed module can have it."""
    tier = _declared_tier(item)
    is_slow = item.get_closest_marker(EXTENDED) or is_repeated_on_postgresql(item)
    return EXTENDED if tier == INTEGRATION and is_slow else tier


def is_repeated_on_postgresql(item: pytest.Item) -> bool:
    """Return whether a test runs on PostgreSQL without a cluster, and is not about the database itself."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return (
        parameters.get("database_url") == POSTGRESQL
        and not item.get_closest_marker("cluster")
        and not item.nodeid.startswith("tests/unit/database/")
    )


def part_of(path: str) -> str:
    """Return the part of a test file, whose path is relative to the project."""
    return next(part for part, pattern in PARTS.items() if re.match(pattern, path))


def _declared_tier(item: pytest.Item) -> str:
    """Return the tier that markers and fixtures imply. A marker on the test overrides a marker on its module."""
    for node in reversed(item.listchain()):
        tiers = {TIER_OF_MARKER[mark.name] for mark in node.own_markers if mark.name in TIER_OF_MARKER}
        if len(tiers) > 1:
            raise pytest.UsageError(f"{node.nodeid} is marked for several tiers: {', '.join(sorted(tiers))}")
        if tiers:
            return tiers.pop()
    if item.get_closest_marker("cluster") or INTEGRATION_FIXTURES & {*getattr(item, "fixturenames", ())}:
        return INTEGRATION
    return DEFAULT


def shuffled(items: list[pytest.Item], seed: int) -> list[pytest.Item]:
    """Shuffle the files, and the tests within each file.

    The tests of a file stay together, so that its fixtures are built once. The relative order of two tests depends only
    on the seed, so that a smaller selection replays it.
    """

    def draw(name: str) -> float:
        return random.Random(f"{seed} {name}").random()

    return sorted(items, key=lambda item: (draw(item.nodeid.partition("::")[0]), draw(item.nodeid)))


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("tiers")
    group.addoption("--tier", choices=TIERS, help="run only this tier (without paths: the default tier)")
    group.addoption("--part", choices=(*PARTS, POSTGRESQL), help="run only this part of .ci/full")
    group.addoption("--random-order", action="store_true", help="shuffle the tests, and print the seed")
    group.addoption("--random-seed", type=int, metavar="N", help="shuffle the tests with this seed")
    group.addoption("--strict-skips", action="store_true", help="fail tests that skip for a missing tool")


def pytest_configure(config: pytest.Config) -> None:
    seed = getattr(config, "workerinput", {}).get("random_seed", config.getoption("random_seed"))
    if seed is None and config.getoption("random_order"):
        seed = random.SystemRandom().randrange(1_000_000)
    config.stash[SEED] = seed


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node) -> None:
    """All xdist workers must collect the tests in the same order."""
    node.workerinput["random_seed"] = node.config.stash[SEED]


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a module whose text shows that it has no test of the selected tier.

    A test of the extended, safety or soak tier needs a marker, unless it is repeated on PostgreSQL. So does a test of
    the default tier in a module of another tier.
    """
    if not collection_path.match("test_*.py"):
        return None
    part = config.getoption("part")
    if part in PARTS and part != part_of(collection_path.relative_to(config.rootpath).as_posix()):
        return True
    tier = _selected_tier(config)
    if tier in (None, INTEGRATION) or (tier == EXTENDED and part not in PARTS):
        return None
    source = collection_path.read_text("utf-8")
    if tier == DEFAULT:
        return bool(INTEGRATION_MODULE.search(source) and "mark.smoke" not in source) or None
    return f"mark.{tier}" not in source or None


def _selected_tier(config: pytest.Config) -> str | None:
    """Return the tier to run, or None if the command line names tests and no tier."""
    has_paths = config.args_source is pytest.Config.ArgsSource.ARGS
    return config.getoption("tier") or (None if has_paths else DEFAULT)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Select and shuffle after the other plugins have added their markers."""
    collected = list(items)
    yield
    tiers = {item: tier_of(item) for item in collected}
    if _collects_everything(config):
        config.stash[ALL_FILES] = {
            (
                _declared_tier(item) if is_repeated_on_postgresql(item) else tier,
                item.nodeid.partition("::")[0],
            )
            for item, tier in tiers.items()
        }
    selected, part = _selected_tier(config), config.getoption("part")
    unwanted = {
        item
        for item in items
        if (selected and tiers[item] != selected)
        or (part and is_repeated_on_postgresql(item) != (part == POSTGRESQL))
    }
    if unwanted:
        config.hook.pytest_deselected(items=[item for item in items if item in unwanted])
        items[:] = [item for item in items if item not in unwanted]
    if config.stash[SEED] is not None:
        items[:] = shuffled(items, config.stash[SEED])


def _collects_everything(config: pytest.Config) -> bool:
    return (
        config.args_source is pytest.Config.ArgsSource.TESTPATHS
        and _selected_tier(config) == INTEGRATION
        and not any(config.getoption(name, None) for name in ("ignore", "ignore_glob", "lf", "part"))
    )


def pytest_terminal_summary(config: pytest.Config, terminalreporter) -> None:
    skipped = terminalreporter.stats.get("skipped", ())
    without_data = Counter(
        report.fspath for report in skipped if "CONSILIUM_TEST_DATA" in str(report.longrepr)
    )
    if without_data:
        terminalreporter.write_line("These tests lack their third-party data (CONSILIUM_TEST_DATA):")
        for file, count in sorted(without_data.items()):
            terminalreporter.write_line(f"  {file}: {count}")
    if config.stash[SEED] is not None:
        terminalreporter.write_line(
            f"The order was random. Replay it with --random-seed={config.stash[SEED]}."
        )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    return _judge_skip(item.config, (yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _judge_skip(collector.config, (yield))


def _judge_skip(config: pytest.Config, report):
    if report.skipped and config.getoption("strict_skips") and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2]
        if not PERMITTED_SKIP.search(reason):
            report.outcome = "failed"
            report.longrepr = f"--strict-skips does not permit this skip. Install what is missing. {reason}"
    elif report.skipped and config.getoption("strict_skips") and hasattr(report, "wasxfail"):
        del report.wasxfail
        report.outcome = "failed"
        report.longrepr = "--strict-skips does not permit an expected failure. Fix the test or the code."
    return report
