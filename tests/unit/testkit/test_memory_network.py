"""The in-memory network lags, so a read that does not wait for another client's write misses it every time."""

from __future__ import annotations

import asyncio

import pytest

from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network, staff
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
