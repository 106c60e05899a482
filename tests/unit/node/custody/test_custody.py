"""A custodian that can read by itself is known to be one."""

from __future__ import annotations

from consilium.contracts.kernel.classes import PSYCHIATRY
from consilium.node.custody.custody import SingleShareCounter
from consilium.storage.kv import MemoryKV
from consilium.storage.shares import ShareVault
from consilium.testkit import contracts as w
from consilium.testkit.contracts import PETRA, ContractHarness


def test_compartments_that_one_custodian_can_decrypt_alone_are_counted() -> None:
    world = ContractHarness().populate()
    shares = ShareVault(MemoryKV(), create=True)
    alone = SingleShareCounter(shares, lambda: world.state)
    alone.recount()
    assert alone.count == 0
    general, sensitive = w.compartment_of(PETRA), w.compartment_of(PETRA, PSYCHIATRY)
    for compartment in (general, sensitive):  # the general one is kept by one of one, the other by two of two
        shares.put_share(compartment, 0, b"parcel")
    alone.recount()
    assert alone.count == 1
    # As many shares as before, and none that opens anything alone.
    shares.erase(general, 0)
    shares.put_share(sensitive, 1, b"parcel")
    alone.recount()
    assert alone.count == 0
