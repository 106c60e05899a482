"""Fixtures and sample data that `test_disclosures.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from consilium.client.operations.charts import access, disclosures
from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.client.operations.consent import consent
from consilium.client.session import Session
from consilium.client.wallet import classes
from consilium.contracts.access import accounting
from consilium.contracts.access.accounting import Line, Opened
from consilium.contracts.records import records
from consilium.node.custody.release_reporter import ReleaseReporter
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.unit.node.custody.release_reporter_fixtures import submitter_of


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


async def permit(care: MemoryNetwork) -> None:
    now_ms = care.node.clock.wall_ms
    await consent.grant(
        care.patient,
        care.south.identity,
        ["TREAT"],
        not_before_ms=now_ms - 1,
        not_after_ms=now_ms + 86_400_000,
    )


async def history(care: MemoryNetwork) -> access.Asked:
    """South is denied, then allowed, and reads; North attests."""
    imported = await care.import_notes(2)
    await access.request(care.south, "TREAT", record_ids=imported.records)
    await permit(care)
    asked = await access.request(care.south, "TREAT", record_ids=imported.records, automated=True)
    await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert await ReleaseReporter(care.journal, submitter_of(care), lambda: 0).attest_batch()
    return asked


async def class_map(care: MemoryNetwork) -> classes.ClassMap:
    opened = await care.patient.state(records.PATIENTS, care.petra.identity)
    assert opened is not None
    found = {one: await care.patient.state(records.COMPARTMENTS, one) for one in opened.compartments}
    known = {one: value for one, value in found.items() if value is not None}
    return classes.class_map_of(care.harness.chain_id, care.petra, known)


async def consult(
    care: MemoryNetwork, who: Session | None = None, credential: bytes | None = None
) -> Accounting:
    return await disclosures.consult(who or care.patient, care.petra.identity, credential)


async def exported(care: MemoryNetwork) -> tuple[Accounting, bytes]:
    await history(care)
    found = await disclosures.consult(care.patient, care.petra.identity, class_map=await class_map(care))
    return found, found.to_json()


OPENER, SECOND, HOME, GLASS = (bytes([n]) * 16 for n in (1, 2, 3, 4))


def opened_without_a_quorum() -> Accounting:
    """An accounting of one line: a summary that two persons opened."""
    content = Opened(OPENER, SECOND, HOME, GLASS, "danger-to-life", 1_700_000_000_007)
    line = Line(bytes(16), 1, bytes(32), 0, 1_700_000_100_000, content)
    digest = accounting.line_digest(line)
    head = accounting.AccountingHead(1, accounting.link(accounting.EMPTY_HEAD, digest))
    return Accounting(bytes(32), bytes(16), (Entry(1, digest, line),), head, 0, b"")


def nothing() -> Accounting:
    """An accounting without a line."""
    return Accounting(bytes(32), bytes(16), (), accounting.AccountingHead(0, bytes(32)), 0, b"")
