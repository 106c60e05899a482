"""The pytest plugin: a test that takes `consilium_cluster` has a real network, and a patient of its own.

    async def test_nobody_has_recorded_anything(consilium_cluster):
        assert await sdk.history.records_of(consilium_cluster.clients[0], consilium_cluster.patient.identity) == []

pytest imports this module in every project that has the package installed, so it imports nothing heavy by itself. A
coroutine that takes the fixture runs even where no plugin for asyncio is installed, or none feels responsible.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from consilium.testkit.shared_cluster import SharedCluster

FIXTURE: Final = "consilium_cluster"


@pytest.fixture(scope="session")
def consilium_cluster_options() -> Mapping[str, Any]:
    """The arguments of LocalCluster for `consilium_cluster`. Override it to change them: `{"cuttable": True}`."""
    return {}


@pytest.fixture(scope="session")
def _consilium_network(
    consilium_cluster_options: Mapping[str, Any], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SharedCluster]:
    from consilium.testkit.shared_cluster import SharedCluster

    # pytest's own folder: it clears away even what a killed run leaves.
    folder = tmp_path_factory.mktemp("consilium") / "cluster"
    with SharedCluster(**{"folder": folder, **consilium_cluster_options}) as cluster:
        yield cluster


@pytest.fixture
def consilium_cluster(_consilium_network: SharedCluster) -> Iterator[SharedCluster]:
    """A real network on this computer, one for the whole session, whole again for each test; `patient` is new."""
    with _consilium_network.for_one_test() as cluster:
        yield cluster


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With `--dist loadgroup`, pytest-xdist runs all tests of the cluster in one worker: one network is enough."""
    if config.pluginmanager.hasplugin("xdist"):
        for item in items:
            if FIXTURE in getattr(item, "fixturenames", ()) and not item.get_closest_marker("xdist_group"):
                item.add_marker(pytest.mark.xdist_group(FIXTURE))


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> object | None:
    """Plugins for asyncio come before; pytest itself, which refuses coroutines, comes after."""
    if FIXTURE not in pyfuncitem.fixturenames or not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    names = inspect.signature(pyfuncitem.obj).parameters
    asyncio.run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
    return True
