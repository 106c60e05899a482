"""Load a period's accesses from the ledger and from the node's log of local reads, and flag the unusual ones."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from consilium.client.events import wait_until_visible
from consilium.client.rpc import RpcClient
from consilium.client.rpc.local_access_log import LINE_BYTES_MAX, OwnReading
from consilium.client.rpc.readings import list_reads
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.gateway.oversight import accesses
from consilium.gateway.oversight.accesses import Access
from consilium.gateway.oversight.event_scan import DAY_MS, scan
from consilium.gateway.oversight.flags import BASELINE_DAYS, Flag, Thresholds, find_flags
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

LOCAL_PAGES_MAX: Final = 50
"""The most pages of the local log to read for the period, and again for its baseline."""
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


async def load(session: Session, status: Mapping[str, Any], period: range, limits: Thresholds) -> AuditData:
    """Load the period and its baseline. Each has its own limits, so a busy baseline cannot crowd out the period."""
    rpc, kinds = session.rpc, (*accesses.EVENT_KINDS, treatment.ATTESTED.name)
    baseline = range(period.start - BASELINE_DAYS * DAY_MS, period.start)
    before, during, (reads_before, has_before), (reads_during, has_during) = await asyncio.gather(
        scan(rpc, status, kinds, baseline),
        scan(rpc, status, kinds, period),
        _local_reads(rpc, baseline),
        _local_reads(rpc, period),
    )
    events = [*before.events, *during.events]
    attested = [
        codec.decode(one.data, treatment.TreatmentChanged, EVENT_BYTES_MAX).relationship
        for one in events
        if one.kind == treatment.ATTESTED.name
    ]
    if during.events and during.events[-1].time_ms >= status["tip_time_ms"]:
        await wait_until_visible(rpc)  # State is certified one block after its events.
    relationships = [one for one in await session.states(treatment.RELATIONSHIPS, attested) if one]
    complete = {
        "ledger": during.is_complete,
        "local": has_during,
        "baseline": before.is_complete and has_before,
    }

    def analyse() -> AuditData:
        visits = [*accesses.visits(reads_before), *accesses.visits(reads_during)]
        local = [accesses.from_visit(one) for one in visits]
        # A summary that was opened during an outage is reported later, and belongs to the period of its report.
        reported = {one.id for one in accesses.from_events(during.events)}
        found = [*accesses.from_events(events), *local]
        flags = find_flags(found, relationships, period.start, limits)
        listed = [one for one in found if one.time_ms in period or one.id in reported]
        return AuditData(
            sorted(listed, key=lambda one: (one.time_ms, one.id), reverse=True),
            flags,
            {one.id: visit for one, visit in zip(local, visits, strict=True)},
            [name for name, is_complete in complete.items() if not is_complete],
        )

    return await asyncio.to_thread(analyse)


async def _local_reads(rpc: RpcClient, period: range) -> tuple[list[OwnReading], bool]:
    """Return the period's local reads, and whether they are complete."""
    found: list[OwnReading] = []
    after = 0
    for _ in range(LOCAL_PAGES_MAX):
        try:
            page = await list_reads(rpc, max(0, period.start), after)
        except Refused as refusal:
            if not refusal.code.startswith(_LOG_UNAVAILABLE):
                raise
            break
        reads = await asyncio.to_thread(_decoded, page.entries)
        found += [one for one in reads if one.read_ms in period]
        # Entries are only roughly in the order of their times.
        if page.next is None or (reads and reads[-1].read_ms >= period.stop + accesses.VISIT_MS):
            return found, not page.missing
        after = page.next
    return found, False


def _decoded(entries: list[bytes]) -> list[OwnReading]:
    return [codec.decode(one, OwnReading, LINE_BYTES_MAX) for one in entries]
