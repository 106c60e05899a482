"""Concurrent requests store their versions together, but fail separately."""

import asyncio

import pytest

from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.protocols.writes.store import AcceptedVersion, WriteEffects, WriteStore
from consilium.ledger.errors import Refused


def version_of(patient):
    name = bytes([patient]) * 16
    return AcceptedVersion(name, "Observation", name.hex(), 1, name, b"{}", b"", "", b"w", b"s", name, 0)


@pytest.mark.parametrize("error", [Refused("database.damaged"), ValueError()])
async def test_one_failure_does_not_fail_the_other_writes(database, monkeypatch, error):
    store, versions = WriteStore(database), [version_of(patient) for patient in range(4)]
    row_of = store._version_row

    def damaged_row(transaction, version):
        if version == versions[2]:
            raise error
        return row_of(transaction, version)

    monkeypatch.setattr(store, "_version_row", damaged_row)
    writes = PendingWrites(store, None, None, institution=b"i", chain_id=b"c", clock_ms=lambda: 0)
    saves = [writes.save(WriteEffects([one])) for one in versions]
    outcomes = await asyncio.gather(*saves, return_exceptions=True)
    assert outcomes == [None, None, error, None]
    assert [len(store.versions_in(one.patient)) for one in versions] == [1, 1, 0, 1]


async def test_a_request_and_its_retry_can_share_a_transaction(database):
    store, version = WriteStore(database), version_of(1)
    store.save([WriteEffects([version])] * 2)
    assert store.versions_in(version.patient) == [version]
