"""What somebody learns who reads the chain, and knows the patients' accounts: not who is in a delivery."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from consilium.applications.datasets import client
from consilium.applications.datasets.tests.market import market
from consilium.client.operations.charts import research
from consilium.client.operations.network.history import accesses_of


async def test_no_act_of_a_sale_names_a_person(monkeypatch: pytest.MonkeyPatch) -> None:
    async with market(people=4) as there:
        said: list[bytes] = []
        submit = there.care.rpc.submit

        async def hear(transactions: Sequence[bytes]) -> object:
            said.extend(transactions)
            return await submit(transactions)

        monkeypatch.setattr(there.care.rpc, "submit", hear)
        placed = await there.order(await there.offer())
        parcel = await client.deliver(there.hospital, placed.id, there.rows())
        table = await client.accept(there.university, placed.id, parcel.sealed)
        earned = await client.earn(there.hospital, placed.id)

        chain = b"".join(said)
        assert all(act in chain for act in (b"datasets.deliver", b"accounts.hold", b"access.request"))
        names = [line.partition(",")[0] for line in table.decode().splitlines()[1:]]
        persons = [one.identity for one in there.people]
        assert not [one for one in (*persons, *map(bytes.fromhex, names)) if one in chain]
        assert not [one for one in (*names, *earned.vouchers) if one.encode() in chain]
        for person in persons:  # each reads that the hospital asked
            (line,) = await accesses_of(there.hospital.rpc, person)
            assert (line.purpose, line.allow) == (research.RESEARCH, True)
