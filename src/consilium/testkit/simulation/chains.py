"""Check that the members' chains grow and agree."""

from __future__ import annotations

from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.testkit.simulation.declarations import NOTHING_LOST, Violation
from consilium.testkit.simulation.network import Institution, Network


async def commit_transaction(member: Institution) -> None:
    """Commit a transaction that concerns no person in the model."""
    await records.enrol(member.session, "practitioner", Wallet.create("bystander", "practitioner"))


async def expect_one_chain(network: Network) -> None:
    """Check that all members reach the same newest block. No fault may be in effect."""
    await network.settle()
    height = min(member.disk.height for member in network.members)
    if len({await block_hash(member, height) for member in network.members}) != 1:
        raise Violation(NOTHING_LOST, f"the members have different blocks at height {height}")


async def block_hash(member: Institution, height: int) -> bytes:
    """Return the hash of a member's block."""
    return (await member.rpc.block(height)).block.header.hash
