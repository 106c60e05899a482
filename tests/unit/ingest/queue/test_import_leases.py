"""An import's lease on a chart, on both database engines."""

import pytest

from consilium.ingest.queue import import_leases
from consilium.ingest.queue.leases import LEASE_MS
from tests.unit.ingest.queue.test_pipeline import opened as opened

PATIENT = bytes(16)


@pytest.fixture
def database_setting(database_url):
    return database_url


async def test_only_its_holder_renews_and_releases_a_lease(opened, monkeypatch):
    now_ms = 1_000
    monkeypatch.setattr(import_leases, "wall_ms", lambda: now_ms)
    async with opened() as hospital:
        first, second = (import_leases._ImportLease(hospital.database, PATIENT) for _ in range(2))
        assert first.acquire()
        now_ms += LEASE_MS - 1
        first.renew()
        now_ms += LEASE_MS - 1
        second.renew()
        second.release()
        assert not second.acquire()
        now_ms += 1
        assert second.acquire()
        second.release()
        assert first.acquire()
