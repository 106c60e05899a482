"""Keys that are asked together are read together, and each gets its own answer."""

from __future__ import annotations

import asyncio

import pytest

from consilium.ledger.errors import Refused
from consilium.node.rpc.state_reads import KEYS_TOGETHER_MAX, StateReads


class Store:
    """Each look at it finds the next height."""

    height = 0

    @property
    def certified_state(self):
        seen = Store()
        seen.height = self.height = self.height + 1
        return seen

    def get_all(self, keys):
        if b"pruned" in keys:
            raise Refused("chain.height_pruned")
        return [key.upper() for key in keys]


async def test_reads_in_one_loop_iteration_share_one_lookup_up_to_a_limit() -> None:
    store, keys = Store(), [b"key %d" % number for number in range(KEYS_TOGETHER_MAX + 1)]
    reads = StateReads(store)
    found = await asyncio.gather(*map(reads.get, keys))
    assert [value for value, _ in found] == [key.upper() for key in keys]
    assert store.height == 2
    assert await reads.get(b"later") == (b"LATER", 3)


async def test_a_cancelled_read_does_not_affect_others_and_errors_propagate() -> None:
    reads = StateReads(Store())
    gone, staying = (asyncio.create_task(reads.get(key)) for key in (b"a", b"b"))
    await asyncio.sleep(0)
    gone.cancel()
    assert await staying == (b"B", 1)
    with pytest.raises(Refused, match="height_pruned"):
        await reads.get(b"pruned")
    assert await reads.get(b"c") == (b"C", 3)
