"""Who may connect follows from the configuration and the ledger: candidates may, whom a decision retired may not."""

from __future__ import annotations

from consilium.client.rpc.values import Hex32
from consilium.config.sections.node import Peer
from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import (
    AddValidator,
    RemoveValidator,
)
from consilium.ledger.crypto import SigningKey
from consilium.node.consensus.membership import may_change_members, members
from consilium.p2p.mesh import Address
from consilium.testkit.memory.chain import ChainHarness, some
from tests.unit.node.consensus.membership_fixtures import decide, propose

CANDIDATE = SigningKey(some("candidate", 32))
SEED = SigningKey(some("a configured seed", 32))


def peer(key: bytes, port: int = 7) -> Peer:
    return Peer(key=Hex32(key), address=f"127.0.0.1:{port}", name="peer")


def test_the_members_are_the_validators_and_the_configured_peers() -> None:
    harness = ChainHarness(4)
    executor = harness.executor()
    configured = [peer(harness.keys[1].public, 11), peer(SEED.public, 12)]
    found = members(executor, configured)
    assert set(found) == {*harness.validators.keys, SEED.public}
    assert found[harness.keys[1].public] == Address("127.0.0.1", 11)
    assert found[harness.keys[2].public] is None


def test_a_candidate_may_connect_until_its_candidacy_expires() -> None:
    harness = ChainHarness(1)
    executor = harness.executor()
    change = AddValidator(CANDIDATE.public, harness.wallets[0].identity)
    decide(harness, executor, "p", change)
    assert CANDIDATE.public in members(executor, [])
    late = executor.store.tip.time_ms + ballot.CANDIDATE_LIFETIME_MS
    harness.commit(executor, time_ms=late)
    assert CANDIDATE.public not in members(executor, [])


def test_a_removed_validator_stays_a_member_until_the_new_set_takes_effect() -> None:
    harness = ChainHarness(4)
    executor = harness.executor()
    gone = harness.keys[2].public
    configured = [peer(key.public) for key in harness.keys]
    decide(harness, executor, "p", RemoveValidator(gone))
    decided = executor.store.tip.height
    # It votes on at the next height, whose set was named before.
    assert gone in executor.context.validators
    assert gone in members(executor, configured)
    done = harness.commit(executor)
    assert may_change_members(done)
    assert executor.context.height == decided + 2
    assert gone not in executor.context.validators
    assert gone not in members(executor, configured)
    assert set(members(executor, configured)) == {*harness.validators.keys} - {gone}


def test_ordinary_blocks_do_not_change_the_membership() -> None:
    harness = ChainHarness(1)
    executor = harness.executor()
    assert not may_change_members(harness.commit(executor))
    change = AddValidator(CANDIDATE.public, harness.wallets[0].identity)
    transaction = harness.transaction(harness.wallets[0], propose("p", change))
    assert may_change_members(harness.commit(executor, [harness.batch([transaction])]))
