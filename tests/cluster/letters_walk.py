"""A slip's text on its way from a clinic to a pharmacy: run by `home_walk.py`, on a program that has slips."""

from __future__ import annotations

import pytest

from consilium.applications.slips import contract as slips
from consilium.client.operations.identity import carried
from consilium.client.private_data import fetch, leave, letter_digest
from consilium.client.session import new_id
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster

TEXT = b"sealed for whoever has the slip"


async def deliver_a_slip(cluster: LocalCluster) -> None:
    clinic, pharmacy = cluster.session(0), cluster.session(1)
    slip, key = new_id(), carried.new_key()
    until_ms = clinic.clock_ms + DAY_MS
    await clinic.act("slips.issue", slips.Issue(slip, key.public, until_ms, letter_digest(TEXT)))
    await leave(clinic, (), slips.LETTER, slip, TEXT)
    assert await fetch(pharmacy, (), slips.LETTER, slip, key) == TEXT
    with pytest.raises(Refused, match=r"letters\.not_yours"):
        await fetch(pharmacy, (), slips.LETTER, slip)
    claim = slips.Claim(slip, carried.UNSIGNED)
    act = carried.sign(key, clinic.chain_id, "slips.claim", claim, not_after_ms=until_ms)
    await carried.hand_in(pharmacy, act)
    assert await fetch(pharmacy, (), slips.LETTER, slip) == TEXT
    kept = [(await client.status())["letters"]["letters"] for client in cluster.clients]
    assert sorted(kept) == [0, 1, 1], kept
