"""A disclosure that the privacy officer must assess lists every read, or says how many it omits."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.gateway.workflows.oversight.privacy_notices import open_notices
from consilium.ingest.reclassification import notices
from consilium.ingest.review.items import Detail
from consilium.ingest.review.store import DETAILS_MAX
from consilium.node.services.restrictions.late_reads import LateReads, Read

ADA, NORTH = b"a" * 16, b"n" * 16


async def report_earlier_reads(database, monkeypatch, readers):
    details = [Detail(reader.hex(), "read a letter from", "2026-01-05") for reader in readers]
    monkeypatch.setattr(notices, "earlier_reads", AsyncMock(return_value={b"bundle": details}))
    await notices.report_readers(None, database, SimpleNamespace(patient=ADA))


async def report_late_reads(database, _, readers):
    chain = SimpleNamespace(state=Mock(get=Mock(return_value=None)))
    late_reads = LateReads(NORTH, chain, lambda: database, None, Mock(), lambda: 0)
    reads = [Read(60_000 * minute, reader, ADA, "TREAT") for minute, reader in enumerate(readers, 1)]
    late_reads._report(b"block", "Block", 0, reads, ADA)


@pytest.mark.parametrize("report", [report_earlier_reads, report_late_reads])
async def test_a_long_list_of_reads_says_how_many_it_omits(database, monkeypatch, report):
    await report(database, monkeypatch, [number.to_bytes(16) for number in range(DETAILS_MAX + 7)])
    (notice,) = open_notices(database)
    assert len(notice["details"]) == DETAILS_MAX + 1
    assert notice["details"][-1].reason.startswith("7 more")
