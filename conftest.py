"""Shared pytest configuration for `tests` and the applications' tests. Every run tries the same examples.

Hypothesis normally also draws constants from the loaded modules. That is disabled, because the examples would then
depend on the test order and on unrelated files.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import sys
from collections.abc import AsyncIterator, Iterator
from functools import cache
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio

# pytest's assertion rewriting takes half a minute. Cache its bytecode, so that only the first process pays for it.
sys.dont_write_bytecode = False
# Without bytecode, every node and command of an unpacked release or a copied application would compile it again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

from hypothesis import HealthCheck, Phase, settings  # noqa: E402
from hypothesis.internal.conjecture import providers  # noqa: E402
from joserfc.jwk import RSAKey  # noqa: E402
from nacl.pwhash import argon2id  # noqa: E402
from typer import testing  # noqa: E402

if TYPE_CHECKING:
    from consilium.testkit.shared_cluster import SharedCluster
    from tests.portal.browsers import Browsers

pytest_plugins = [
    "tests.support.running.tiers",
    "tests.support.running.isolation",
    "tests.support.databases",
    "tests.support.small_networks",
    "tests.conformance.fixtures",
]

PROFILE = os.environ.get("HYPOTHESIS_PROFILE", "ci")
"""`HYPOTHESIS_PROFILE=explore` looks for new examples."""

# The phase that explains a failure starts git, which the default tier forbids, and that error would hide the failure.
PHASES = [phase for phase in Phase if phase is not Phase.explain]
settings.register_profile(
    "ci",
    derandomize=True,
    deadline=None,
    database=None,
    phases=PHASES,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile("explore", deadline=None, max_examples=1_000, phases=PHASES, print_blob=True)
settings.load_profile(PROFILE)
if PROFILE == "ci":
    no_constants = providers.Constants()
    providers._get_local_constants = lambda: no_constants

# Tests run many commands in one process, so build the command tree only once.
testing._get_command = cache(testing._get_command)

# Key stretching is slow by design, and tests reuse one passphrase, so cache the result.
argon2id.kdf = cache(argon2id.kdf)

# OpenSSL tests the primes of an imported RSA key, and hundreds of tests load the same signing key, so cache that too.
_import_rsa_key = cache(lambda members, load=RSAKey.binding.import_private_key: load(json.loads(members)))
RSAKey.binding.import_private_key = lambda members: _import_rsa_key(json.dumps(members))

LONG_S = 300.0
BROWSERS = "browsers"
NETWORKS = ("_consilium_network", "_network_of_two", "_network_of_one")
"""The fixtures for the clusters that a worker shares, behind `consilium_cluster`, `two_nodes` and `one_node`."""


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browsers() -> AsyncIterator[Browsers]:
    """Provide the browsers that a worker's tests share.

    A browser is bound to an event loop, so these tests share one.
    """
    from playwright.async_api import async_playwright

    from tests.portal.browsers import Browsers

    async with async_playwright() as playwright:
        shared_browsers = Browsers(playwright)
        yield shared_browsers
        await shared_browsers.end()


def pytest_configure() -> None:
    """Give one salt to all wallets that this process saves, because a new salt never finds a cached stretched key."""
    from consilium.client.wallet import file as wallet_file

    salt, random_bytes = os.urandom(argon2id.SALTBYTES), wallet_file.random
    wallet_file.random = lambda size: salt if size == len(salt) else random_bytes(size)


@pytest.fixture(scope="session", autouse=True)
def _admit_petra_once() -> None:
    """Thousands of tests start an in-memory network with the same patient, so enrol her only once."""
    if memory_network := sys.modules.get("consilium.testkit.memory.network"):
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            runner.run(memory_network.admit_petra_once())


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start the longest tests first, and keep the tests that share a cluster together."""
    for item in items:
        if BROWSERS in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.asyncio(loop_scope="session"), append=False)
    items.sort(key=lambda item: (-_allowed_s(item), _shared_networks(item)))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Give each xdist worker a share of the long tests, unless the order is random."""
    from tests.support.running.scheduling import deal_out
    from tests.support.running.tiers import SEED

    worker_count = getattr(session.config, "workerinput", {}).get("workercount", 1)
    if worker_count > 1 and session.config.stash[SEED] is None:
        session.items[:] = deal_out(session.items, worker_count, is_long=lambda item: _allowed_s(item) > 0)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the garbage collector away from the collected tests and modules, because they live until the end."""
    from consilium.runtime.garbage_collection import tune_garbage_collector

    gc.disable()
    try:
        return (yield)
    finally:
        tune_garbage_collector()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """Stop a shared cluster if the next test does not use it. Idle nodes cost more than a restart.

    The next test also gets a new cluster if this one has advanced the cluster's clock, because the nodes would reject
    the requests that commands sign with the machine's time. So does a long test after a short one.
    """
    try:
        return (yield)
    finally:
        for name in _shared_networks(item) if nextitem is not None else ():
            network = item._fixtureinfo.name2fixturedefs[name][-1]
            if (
                name not in _shared_networks(nextitem)
                or _allowed_s(nextitem) > _allowed_s(item)
                or _has_advanced(network)
            ):
                network.finish(item._request)


def _has_advanced(network: pytest.FixtureDef[SharedCluster]) -> bool:
    """Return whether the shared cluster is running, and its clock is ahead of the machine's."""
    from consilium.config.simulated_clock import CLOCK_FILE

    cluster = network.cached_result and network.cached_result[0]
    return cluster is not None and (cluster.folder / CLOCK_FILE).exists()


def _shared_networks(item: pytest.Item) -> list[str]:
    return [name for name in NETWORKS if name in getattr(item, "fixturenames", ())]


def _allowed_s(item: pytest.Item) -> float:
    """Return a test's timeout if it exceeds LONG_S, and 0 otherwise."""
    marker = item.get_closest_marker("timeout")
    allowed_s = float(marker.args[0]) if marker is not None and marker.args else 0.0
    return allowed_s if allowed_s > LONG_S else 0.0
