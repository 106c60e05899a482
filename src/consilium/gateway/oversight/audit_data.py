"""Load a period's accesses from the ledger and from the node's log of local reads, and flag the unusual ones."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from consilium.client.events import wait_until_visible
from consilium.client.rpc import RpcClient
from consilium.client.rpc.local_access_log import LINE_BYTES_MAX, OwnReading
from consilium.client.rpc.readings import list_reads
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.database import Database, care_relationships
from consilium.gateway.oversight import accesses
from consilium.gateway.oversight.accesses import Access
from consilium.gateway.oversight.event_scan import DAY_MS, scan
from consilium.gateway.oversight.flags import BASELINE_DAYS, Flag, Thresholds, find_flags
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

LOCAL_PAGES_MAX: Final = 50
"""The maximum number of local log pages to read for the period. The baseline has the same limit."""
_LOG_UNAVAILABLE: Final = ("readings.", "rpc.unknown_method", "rpc.unauthorised")


class AuditData(NamedTuple):
    """A period's accesses, newest first.

    Attributes:
        reads: The log entries behind each local access, by its id.
        gaps: What is incomplete: the period's `ledger` or `local` accesses, or the `baseline` of the flags.
    """

    accesses: list[Access]
    flags: list[Flag]
    reads: Mapping[str, list[OwnReading]]
    gaps: list[str]


async def load(
    session: Session,
    status: Mapping[str, Any],
    period: range,
    limits: Thresholds,
    database: Database,
    linked_accounts: Callable[[bytes], Awaitable[Collection[bytes]]],
) -> AuditData:
    """Load the accesses of the audited period and of the baseline period before it. Each has its own size limits, so a
    busy baseline cannot crowd out the audited period.
    """
    rpc, kinds = session.rpc, (*accesses.EVENT_KINDS, treatment.ATTESTED.name)
    baseline = range(period.start - BASELINE_DAYS * DAY_MS, period.start)
    (
        baseline_scan,
        period_scan,
        (baseline_reads, has_all_baseline_reads),
        (period_reads, has_all_period_reads),
    ) = await asyncio.gather(
        scan(rpc, status, kinds, baseline),
        scan(rpc, status, kinds, period),
        _local_reads(rpc, baseline),
        _local_reads(rpc, period),
    )
    events = [*baseline_scan.events, *period_scan.events]
    attested_ids = [
        codec.decode(event.data, treatment.TreatmentChanged, EVENT_BYTES_MAX).relationship
        for event in events
        if event.kind == treatment.ATTESTED.name
    ]
    if period_scan.events and period_scan.events[-1].time_ms >= status["tip_time_ms"]:
        await wait_until_visible(rpc)  # State is certified one block after its events.
    relationships = [
        relationship
        for relationship in await session.states(treatment.RELATIONSHIPS, attested_ids)
        if relationship
    ]
    completeness = {
        "ledger": period_scan.is_complete,
        "local": has_all_period_reads,
        "baseline": baseline_scan.is_complete and has_all_baseline_reads,
    }

    def list_accesses() -> tuple[list[Access], dict[str, list[OwnReading]], set[str]]:
        visits = [*accesses.visits(baseline_reads), *accesses.visits(period_reads)]
        local_accesses = [accesses.from_visit(visit_reads) for visit_reads in visits]
        # A summary that was opened during an outage is reported later, and belongs to the period of its report.
        reported_ids = {access.id for access in accesses.from_events(period_scan.events)}
        reads = {access.id: visit for access, visit in zip(local_accesses, visits, strict=True)}
        return [*accesses.from_events(events), *local_accesses], reads, reported_ids

    all_accesses, reads_by_access, reported_ids = await asyncio.to_thread(list_accesses)
    own_accesses = [
        access
        for access in all_accesses
        if access.institution == session.identity.hex() and access.time_ms >= period.start
    ]
    covered_ids = await accesses_in_care(own_accesses, database, linked_accounts)

    def analyse() -> AuditData:
        flags = find_flags(
            all_accesses, relationships, period.start, limits, lambda access: access.id in covered_ids
        )
        period_accesses = [
            access for access in all_accesses if access.time_ms in period or access.id in reported_ids
        ]
        return AuditData(
            sorted(period_accesses, key=lambda access: (access.time_ms, access.id), reverse=True),
            flags,
            reads_by_access,
            [name for name, is_complete in completeness.items() if not is_complete],
        )

    return await asyncio.to_thread(analyse)


async def accesses_in_care(
    own_accesses: Collection[Access],
    database: Database,
    linked_accounts: Callable[[bytes], Awaitable[Collection[bytes]]],
) -> set[str]:
    """Return the ids of the accesses by the institution's staff that a care relationship covered at their time."""
    patients = {bytes.fromhex(access.patient) for access in own_accesses}
    accounts_by_patient = {patient.hex(): {patient, *await linked_accounts(patient)} for patient in patients}

    def find_covered() -> set[str]:
        database.prepare(care_relationships.SCHEMA)
        since_ms = min((access.time_ms for access in own_accesses), default=0)
        with database.read() as transaction:
            accounts = patients.union(*accounts_by_patient.values())
            relationships_by_account = care_relationships.of_patients(transaction, accounts, since_ms)
        return {
            access.id
            for access in own_accesses
            for account in accounts_by_patient[access.patient]
            for relationship in relationships_by_account[account]
            if relationship.covers(bytes.fromhex(access.reader), access.time_ms)
        }

    return await database.query(find_covered)


async def _local_reads(rpc: RpcClient, period: range) -> tuple[list[OwnReading], bool]:
    """Return the period's local reads, and whether they are complete."""
    period_reads: list[OwnReading] = []
    cursor = 0
    for _ in range(LOCAL_PAGES_MAX):
        try:
            page = await list_reads(rpc, max(0, period.start), cursor)
        except Refused as refusal:
            if not refusal.code.startswith(_LOG_UNAVAILABLE):
                raise
            break
        reads = await asyncio.to_thread(_decoded, page.entries)
        period_reads += [reading for reading in reads if reading.read_ms in period]
        # Entries are only roughly in the order of their times.
        if page.next is None or (reads and reads[-1].read_ms >= period.stop + accesses.VISIT_MS):
            return period_reads, not page.missing
        cursor = page.next
    return period_reads, False


def _decoded(entries: list[bytes]) -> list[OwnReading]:
    return [codec.decode(encoded_entry, OwnReading, LINE_BYTES_MAX) for encoded_entry in entries]
