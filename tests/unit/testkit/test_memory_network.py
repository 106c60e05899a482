"""The in-memory network lags, so a read that does not wait for another client's write misses it every time."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import HOUR_MS, STEP_MS, network, restored_network, staff
from consilium.testkit.memory.rpc import CERTIFY_S, LAG_S


async def knows(session: Session, identity: bytes) -> bool:
    return await session.state(IDENTITIES, identity) is not None


async def has_event(session: Session, identity: bytes) -> bool:
    return bool(await session.rpc.events(subject=identity))


@pytest.mark.parametrize(("writes", "reads"), [("north", "south"), ("south", "north")])
async def test_a_client_reads_its_own_write_and_another_client_must_wait(writes: str, reads: str) -> None:
    async with network() as care:
        writer, reader = getattr(care, writes), getattr(care, reads)
        nurse = (await staff(writer, "nurse")).identity
        assert await knows(writer, nurse)
        assert not await knows(reader, nurse)
        await wait_until_visible(writer.rpc, reader.rpc)
        assert await knows(reader, nurse)


async def test_the_lagging_node_shows_an_event_before_its_state() -> None:
    async with network() as care:
        nurse = (await staff(care.north, "nurse")).identity
        assert not await has_event(care.south, nurse)
        await asyncio.sleep(LAG_S + CERTIFY_S / 2)
        assert await has_event(care.south, nurse)
        assert not await knows(care.south, nurse)
        await asyncio.sleep(CERTIFY_S)
        assert await knows(care.south, nurse)


async def test_the_lagging_node_lacks_the_newest_block_until_it_catches_up() -> None:
    async with network() as care:
        await staff(care.north, "nurse")
        height = (await care.rpc.status())["height"]
        assert (await care.lagging_rpc.status())["height"] < height
        with pytest.raises(Refused) as refused:
            await care.lagging_rpc.block(height)
        assert refused.value.code == "chain.unknown_height"
        await care.catch_up()
        assert await care.lagging_rpc.block(height) == await care.rpc.block(height)


async def test_a_period_shorter_than_a_day_passes_without_a_jump_in_block_time() -> None:
    async with network() as care:
        first_height = care.node.height
        await care.pass_time(2 * HOUR_MS)
        heights = range(first_height, care.node.height + 1)
        times_ms = [care.node.executor.store.block(height).header.time_ms for height in heights]
    assert times_ms[-1] - times_ms[0] > 2 * HOUR_MS - STEP_MS
    assert max(later_ms - earlier_ms for earlier_ms, later_ms in pairwise(times_ms)) <= STEP_MS


async def test_a_snapshot_of_a_network_with_other_founding_rules_is_refused() -> None:
    async with network(by_first_release=True) as care:
        snapshot = await care.snapshot()
    with pytest.raises(ValueError, match="default founding rules"):
        restored_network(snapshot)
