"""What somebody signs at home reaches the ledger once, in the name of an institution, or they are told why not."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest

from consilium.client.operations.identity import carrying
from consilium.client.operations.identity.carrying import carry
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.services.relay import service
from consilium.node.services.relay.api import RelayedOperation
from consilium.testkit.memory.chain import BLOCK_MS, some
from consilium.testkit.memory.network import code_of
from consilium.testkit.memory.service import carrying_of
from tests.unit.node.services.relay.talking import HOME, Network, talking


@pytest.fixture
async def network() -> AsyncIterator[Network]:
    async with talking() as one:
        yield one


def acts_of(*signed: Any) -> list[RelayedOperation]:
    return [RelayedOperation(one.operation, one.key, codec.encode(one.body)) for one in signed]


async def test_relayed_operations_become_one_transaction_of_the_institution(network: Network) -> None:
    one, other = await network.opened("one"), await network.opened("other")
    both = [network.taking(one), network.taking(other, carrier=network.clinic.identity)]
    done = await carry(network.rpc, both)
    assert done.certified
    assert len(done.leaf.results) == 2
    assert [network.talk(talk).key for talk in (one, other)] == [HOME.public] * 2  # type: ignore[union-attr]


async def test_relaying_is_idempotent_across_retries_and_nodes(network: Network) -> None:
    talk = await network.opened()
    taking = network.taking(talk)
    first, *others = await asyncio.gather(*(carry(network.rpc, [taking]) for _ in range(4)))
    assert {one.id for one in others} == {first.id}
    height = network.node.height
    # Another node of the institution, or this one after a restart, and long after the transaction is over.
    for later_ms in (0, service.SPAN_MS, 50 * 60_000):
        network.node.clock.wall_ms += later_ms
        fresh = carrying_of(network.node, network.clinic)
        found = await fresh.carry(network.harness.chain_id, acts_of(taking))
        assert (found.id, found.height) == (first.id, first.height)
    assert network.node.height == height


async def test_operations_that_fail_the_dry_run_are_not_submitted(network: Network) -> None:
    talk = await network.opened()
    await carry(network.rpc, [network.taking(talk)])
    height = network.node.height
    stranger = SigningKey(some("stranger", 32))
    with pytest.raises(Refused, match=r"talks\.taken: the ledger refuses talks\.take"):
        await carry(network.rpc, [network.taking(talk, stranger)])
    unknown = network.taking(some("no such talk"))
    assert await code_of(carry(network.rpc, [network.taking(talk), unknown])) == "talks.taken"
    assert await code_of(carry(network.rpc, [unknown])) == "talks.unknown"
    # It is the clinic's, and another institution cannot hand it in.
    assert await code_of(carry(network.rpc, [unknown], institution=network.other.identity)) == "talks.unknown"
    assert network.node.height == height


async def test_each_kind_of_invalid_operation_has_its_own_error_code(network: Network) -> None:
    talk = await network.opened()
    good = network.taking(talk)
    (act,) = acts_of(good)
    chain_id, here = network.harness.chain_id, carrying_of(network.node, network.clinic)

    async def refused(wrong: RelayedOperation, on: bytes = chain_id) -> str:
        return await code_of(here.carry(on, [wrong]))

    other_key = act._replace(key=SigningKey(some("another", 32)).public)
    other_talk = msgspec.structs.replace(good.body, talk=some("another"))
    for_other, over = (
        acts_of(network.taking(talk, carrier=network.other.identity)),
        acts_of(network.taking(talk, not_after_ms=network.now_ms - 10 * BLOCK_MS)),
    )
    assert await refused(act, on=bytes(32)) == "genesis.wrong_network"
    assert await refused(acts_of(network.taking(talk, chain_id=bytes(32)))[0]) == "carried.bad_signature"
    assert await refused(other_key) == "carried.bad_signature"
    assert await refused(act._replace(body=codec.encode(other_talk))) == "carried.bad_signature"
    assert await refused(for_other[0]) == "carried.other_carrier"
    assert await refused(over[0]) == "carried.over"
    assert await refused(act._replace(operation="talks.open")) == "carrying.not_from_home"
    assert await refused(act._replace(operation="consent.grant")) == "carrying.not_from_home"
    assert await refused(act._replace(operation="talks.no")) == "transaction.unknown_operation"
    assert (await refused(act._replace(body=b"?"))).startswith("codec.")
    assert await refused(act) == "ok"


async def test_a_node_with_relaying_disabled_reports_the_reason(network: Network) -> None:
    (act,) = acts_of(network.taking(await network.opened()))
    for wallet, section, why in (
        (None, {}, "it has no wallet"),
        (network.clinic, {"hands_in": False}, "its operator has disabled relaying"),
    ):
        with pytest.raises(Refused, match=rf"carrying\.off: {why}"):
            await carrying_of(network.node, wallet, **section).carry(network.harness.chain_id, [act])


async def test_relayed_operations_are_rate_limited_per_key_and_in_total(network: Network) -> None:
    labels = [f"talk {number}" for number in range(10)]
    chain_id = network.harness.chain_id
    waiting = [acts_of(network.taking(await network.opened(label))) for label in labels]
    few_of_one = carrying_of(network.node, network.clinic, key_acts_per_minute=8)
    codes = [await code_of(few_of_one.carry(chain_id, acts)) for acts in waiting[:9]]
    assert codes == ["ok"] * 8 + ["carrying.too_often"]
    few = carrying_of(network.node, network.clinic, acts_per_minute=1)
    assert await code_of(few.carry(chain_id, waiting[8])) == "ok"
    assert await code_of(few.carry(chain_id, waiting[8])) == "ok"  # it stands, and takes nothing more
    with pytest.raises(Refused) as refused:
        await few.carry(chain_id, waiting[9])
    assert refused.value.code == "carrying.too_often"
    assert 0 < refused.value.retry_after_ms <= 60_001  # type: ignore[attr-defined]


async def test_searches_for_earlier_transactions_are_rate_limited(network: Network) -> None:
    """Looking for earlier transactions costs ten times as much as a try, and anybody can make up keys and acts."""
    talk, chain_id = await network.opened(), network.harness.chain_id
    standing = acts_of(network.taking(talk))
    here = carrying_of(network.node, network.clinic, acts_per_minute=2)
    assert await code_of(here.carry(chain_id, standing)) == "ok"
    assert await code_of(here.carry(chain_id, standing)) == "ok"
    stranger = SigningKey(some("stranger", 32))
    assert (
        await code_of(here.carry(chain_id, acts_of(network.taking(bytes(16), stranger)))) == "talks.unknown"
    )
    assert (
        await code_of(here.carry(chain_id, standing)) == "talks.taken"
    )  # the ledger's word, without a search
    fresh = carrying_of(network.node, network.clinic)
    assert await code_of(fresh.carry(chain_id, standing)) == "ok"


async def test_a_retry_after_a_timeout_waits_for_the_same_transaction(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    talk = await network.opened()
    taking = network.taking(talk)
    decide, let_go = network.node.submissions.wait, asyncio.Event()

    async def late(transaction: bytes, timeout_s: float, certified: bool) -> Any:
        if not let_go.is_set():
            let_go.set()
            raise Refused("rpc.timeout", "not yet")
        network.node.clock.wall_ms += service.SPAN_MS
        return await decide(transaction, timeout_s, certified)

    monkeypatch.setattr(network.node.submissions, "wait", late)
    height = network.node.height
    done = await carry(network.rpc, [taking])
    assert let_go.is_set()
    assert done.height == height + 1
    assert network.talk(talk).key == HOME.public  # type: ignore[union-attr]


async def test_the_client_rejects_incompatible_operations_before_sending_them(network: Network) -> None:
    talk = await network.opened()
    one = network.taking(talk, carrier=network.clinic.identity)
    asked = len(network.rpc.calls)
    assert await code_of(carry(network.rpc, [])) == "codec.malformed"
    assert await code_of(carry(network.rpc, [one] * (carrying.ACTS_MAX + 1))) == "codec.malformed"
    elsewhere = network.taking(talk, chain_id=bytes(32))
    assert await code_of(carry(network.rpc, [one, elsewhere])) == "genesis.wrong_network"
    assert (
        await code_of(carry(network.rpc, [one], institution=network.other.identity))
        == "carried.other_carrier"
    )
    assert len(network.rpc.calls) == asked
    assert await code_of(carry(network.rpc, [one], institution=network.clinic.identity)) == "ok"
    assert (
        await code_of(carry(network.rpc, [network.taking(talk)], institution=bytes(16))) == "identity.unknown"
    )
