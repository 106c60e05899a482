"""The pytest plugin. A test that takes `consilium_cluster` gets a real network and its own patient.

    async def test_a_new_patient_has_no_records(consilium_cluster):
        assert await sdk.history.records_of(consilium_cluster.clients[0], consilium_cluster.patient.identity) == []

pytest imports this module in every project that has Consilium installed, so it avoids heavy imports. A coroutine
that takes the fixture runs even without an asyncio plugin.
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

    # Use pytest's folder, because pytest also cleans up after a killed run.
    folder = tmp_path_factory.mktemp("consilium") / "cluster"
    with SharedCluster(**{"folder": folder, **consilium_cluster_options}) as cluster:
        yield cluster


@pytest.fixture
def consilium_cluster(_consilium_network: SharedCluster) -> Iterator[SharedCluster]:
    """Provide a real local network that all tests share. Each test gets running nodes and a new `patient`."""
    with _consilium_network.for_one_test() as cluster:
        yield cluster


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Group the tests that use the cluster, so that pytest-xdist (`--dist loadgroup`) starts only one network for
    them.
    """
    if config.pluginmanager.hasplugin("xdist"):
        for item in items:
            if FIXTURE in getattr(item, "fixturenames", ()) and not item.get_closest_marker("xdist_group"):
                item.add_marker(pytest.mark.xdist_group(FIXTURE))


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> object | None:
    """Run a coroutine test that uses the fixture, if no asyncio plugin has already run it."""
    if FIXTURE not in pyfuncitem.fixturenames or not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    names = inspect.signature(pyfuncitem.obj).parameters
    asyncio.run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
    return True
