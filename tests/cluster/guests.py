"""Institutions that run no node. A test that only needs their signatures can use a smaller cluster."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from consilium.appkit.demo_actors import acting_as
from consilium.client.events import wait_until_visible
from consilium.client.operations.network import governance
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import Role
from consilium.testkit.shared_cluster import SharedCluster


async def admit_guest(members: Sequence[Session], name: str, *roles: Role) -> Session:
    """Let the members vote an institution in, and return its session at the first member's node."""
    host, wallet = members[0], Wallet.create(name, "institution")
    proposal, tally = await governance.admit(host, name, governance.admission(host.chain_id, wallet, roles))
    for voter in members[1 : tally.needed]:
        await wait_until_visible(host.rpc, voter.rpc)
        await governance.vote(voter, proposal)
    await wait_until_visible(*(member.rpc for member in members))
    return acting_as(host, wallet)


@pytest.fixture
def two_hospitals(tmp_path: Path) -> Iterator[SharedCluster]:
    """Provide a network like `two_nodes` that only this test uses, because an admitted guest stays a member."""
    with SharedCluster(2, tmp_path / "cluster") as cluster, cluster.for_one_test():
        yield cluster
