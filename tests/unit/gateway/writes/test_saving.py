"""Concurrent requests store their versions together, but fail separately."""

import asyncio

from consilium.gateway.writes.pending_writes import PendingWrites
from consilium.gateway.writes.store import AcceptedVersion, WriteEffects, WriteStore
from consilium.ledger.errors import Refused


def version_of(patient):
    name = bytes([patient]) * 16
    return AcceptedVersion(name, "Observation", name.hex(), 1, name, b"{}", b"", "", b"w", b"s", name, 0)


async def test_one_damaged_patient_does_not_fail_the_other_writes(database, monkeypatch):
    store, versions = WriteStore(database), [version_of(patient) for patient in range(4)]
    row_of = store._version_row

    def damaged_row(transaction, version):
        if version == versions[2]:
            raise Refused("database.damaged")
        return row_of(transaction, version)

    monkeypatch.setattr(store, "_version_row", damaged_row)
    writes = PendingWrites(store, None, None, institution=b"i", chain_id=b"c", clock_ms=lambda: 0)
    saves = [writes.save(WriteEffects([one])) for one in versions]
    outcomes = await asyncio.gather(*saves, return_exceptions=True)
    assert [getattr(one, "code", one) for one in outcomes] == [None, None, "database.damaged", None]
    assert [len(store.versions_in(one.patient)) for one in versions] == [1, 1, 0, 1]
