"""A pytest plugin with shared networks of one and of two nodes, for tests whose subject is not the network.

    async def test_a_patient_logs_in(one_node, visitor):
        await visitor.log_in(one_node, one_node.patient.wallet)

Both fixtures work like `consilium_cluster`, at a fraction of its cost. They do not replicate: the institution that
enrols a patient is the only custodian of the general records. Every institution issues credentials, and the last one
is the authority.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from consilium.testkit.shared_cluster import SharedCluster


def _run_network(size: int, folders: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    from consilium.testkit.shared_cluster import SharedCluster

    with SharedCluster(size, folders.mktemp("consilium") / "cluster") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _network_of_one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    yield from _run_network(1, tmp_path_factory)


@pytest.fixture(scope="session")
def _network_of_two(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    yield from _run_network(2, tmp_path_factory)


@pytest.fixture
def one_node(_network_of_one: SharedCluster) -> Iterator[SharedCluster]:
    """Provide a running hospital and a new `patient`."""
    with _network_of_one.for_one_test() as cluster:
        yield cluster


@pytest.fixture
def two_nodes(_network_of_two: SharedCluster) -> Iterator[SharedCluster]:
    """Provide two running hospitals, and a new `patient` of the first."""
    with _network_of_two.for_one_test() as cluster:
        yield cluster


@pytest.fixture
def two_private_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    """Provide a network like `two_nodes` that no other test uses, for a test that moves the clock by weeks."""
    from consilium.testkit.shared_cluster import SharedCluster

    with (
        SharedCluster(2, tmp_path_factory.mktemp("consilium") / "cluster") as network,
        network.for_one_test() as cluster,
    ):
        yield cluster
