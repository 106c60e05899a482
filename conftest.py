"""What holds for every test, in `tests` and beside each application: each run tries the same examples.

Hypothesis also draws constants that it reads in whatever modules of the project are loaded. Then another order of the
tests means other examples, and so does a number that changed in a file which a test has nothing to do with.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import AsyncIterator, Iterator
from functools import cache
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio

# pytest compiles tests, and hypothesis, in a way of its own, for half a minute. Whoever comes after the first process
# finds it done.
sys.dont_write_bytecode = False

from hypothesis import HealthCheck, settings  # noqa: E402
from hypothesis.internal.conjecture import providers  # noqa: E402
from nacl.pwhash import argon2id  # noqa: E402
from typer import testing  # noqa: E402

if TYPE_CHECKING:
    from tests.portal.browsers import Browsers

pytest_plugins = ["tests.tiers", "tests.isolation"]

PROFILE = os.environ.get("HYPOTHESIS_PROFILE", "ci")
"""`HYPOTHESIS_PROFILE=explore` looks for new examples."""

settings.register_profile(
    "ci", derandomize=True, deadline=None, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("explore", deadline=None, max_examples=1_000, print_blob=True)
settings.load_profile(PROFILE)
if PROFILE == "ci":
    none = providers.Constants()
    providers._get_local_constants = lambda: none

# A program builds its commands once. A test runs many in one process, and would build all of them for each.
testing._get_command = cache(testing._get_command)

# A passphrase is stretched on purpose at some cost. A test types the same one for each command, and pays once.
argon2id.kdf = cache(argon2id.kdf)

LONG_S = 300.0
BROWSERS = "browsers"
NETWORK = "_consilium_network"
"""The cluster that all tests of a worker share who take `consilium_cluster`."""


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browsers() -> AsyncIterator[Browsers]:
    """Those that all tests of a worker share. A browser belongs to an event loop, so these tests share that as well."""
    from playwright.async_api import async_playwright

    from tests.portal.browsers import Browsers

    async with async_playwright() as playwright:
        started = Browsers(playwright)
        yield started
        await started.end()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Whoever may take longest begins first: at the end nobody is waited for alone. Those who share a cluster stand
    together."""
    for item in items:
        if BROWSERS in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.asyncio(loop_scope="session"), append=False)
    items.sort(key=lambda item: (-_allowed_s(item), _shares(item)))


def pytest_collection_finish() -> None:
    """Thousands of tests, and the modules that they are made of, stay until the end: nobody looks for cycles among
    them again."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """The shared cluster ends where the next test does not take it: four nodes that wait for minutes cost more than a
    start."""
    try:
        return (yield)
    finally:
        if nextitem is not None and _shares(item) and not _shares(nextitem):
            item._fixtureinfo.name2fixturedefs[NETWORK][-1].finish(item._request)


def _shares(item: pytest.Item) -> bool:
    return NETWORK in getattr(item, "fixturenames", ())


def _allowed_s(item: pytest.Item) -> float:
    """How long a test says that it may take, where that is long."""
    marker = item.get_closest_marker("timeout")
    allowed_s = float(marker.args[0]) if marker is not None and marker.args else 0.0
    return allowed_s if allowed_s > LONG_S else 0.0
