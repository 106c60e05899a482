"""Find the other parties who were allowed to read a record before it became sensitive."""

from __future__ import annotations

from collections import defaultdict

from consilium.client.operations.records.readers import readers_of
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.formats import dates
from consilium.ingest.reclassification.stored_chart import StoredChart
from consilium.ingest.review.items import Detail


async def earlier_reads(session: Session, chart: StoredChart) -> dict[bytes, list[Detail]]:
    """Return those reads, by the bundle of the versions that have ended them. Raises Refused `rpc.*`."""
    open_ids = [line.record for record in chart.records.values() for line in chart.open_versions(record)]
    if not open_ids:
        return {}
    entries = dict(zip(open_ids, await session.states(RECORDS, open_ids), strict=True))
    reads_by_id = await readers_of(
        session, chart.patient, {record_id: entry for record_id, entry in entries.items() if entry}
    )
    details_by_bundle: defaultdict[bytes, dict[tuple[bytes, bytes], Detail]] = defaultdict(dict)
    for record in chart.records.values():
        for line in chart.open_versions(record):
            later_lines = reversed(record.lines[: record.lines.index(line)])
            protected = next(later for later in later_lines if chart.is_less_protected(line, later))
            first_id = record.lines[-1].record
            for read in reads_by_id.get(line.record, ()):
                is_outsider = {read.reader, read.institution}.isdisjoint((chart.patient, session.identity))
                if is_outsider and read.time_ms <= protected.anchored_ms:
                    reason = f"read {record.version.kind}/{first_id.hex()} from"
                    detail = Detail(read.reader.hex(), reason, dates.format_instant(read.time_ms))
                    details_by_bundle[protected.bundle].setdefault((read.reader, first_id), detail)
    return {bundle_id: list(details.values()) for bundle_id, details in details_by_bundle.items()}
