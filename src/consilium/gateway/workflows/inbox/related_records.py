"""List the records that some checks concern, without reading the rest of the chart's history.

For example, a corrected potassium value arrives for a chart of 2,700 records. The events of the last blocks list its
bundle, and the ledger's state lists its earlier versions. Only rare checks, such as an erasure's, list the whole chart.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from consilium.client.continuations import counterpart
from consilium.client.events import events_of, wait_until_visible
from consilium.client.operations.network.history import RecordLine, records_of, without_parts
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.quorum import outage_since_ms
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.writing import corrections
from consilium.database.inbox import Check
from consilium.gateway.shared.charts.listing import existing_lines_of
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX

RECENT_BLOCKS: Final = 32
"""How many blocks are searched for the records of a check that names no block."""


def compartments_of(line: RecordLine) -> bytes:
    """Return a record's compartments as one value, in the form of `Check.missed_compartments`."""
    return b"".join((line.compartment, *line.also))


class RelatedRecords:
    """Some of a patient's records, each with all its versions. `lines` only grows once `load` has filled it."""

    def __init__(self, rpc: RpcClient, patient: bytes) -> None:
        self._rpc = rpc
        self._patient = patient
        self.is_whole_chart = False
        self.lines: Final[dict[bytes, RecordLine]] = {}

    async def load(self, checks: Sequence[Check], record_ids: Iterable[bytes]) -> None:
        """List the checks' bundles, the records that were corrected since, and those of `record_ids` that exist."""
        active_checks = [check for check in checks if not check.missed_compartments]
        is_specific = active_checks and all(
            check.bundle or check.record or check.height for check in active_checks
        )
        if not (is_specific and outage_since_ms() is None and await self._load_recent(checks, record_ids)):
            await self.add_all()

    async def add(self, record_ids: Iterable[bytes]) -> None:
        """Add those of the records that the chart has."""
        new_ids = {record_id for record_id in record_ids if record_id not in self.lines}
        if self.is_whole_chart or not new_ids:
            return
        if (lines := await existing_lines_of(self._rpc, self._patient, new_ids)) is None:
            await self.add_all()
        for line in lines or ():
            self.lines.setdefault(line.record, line)

    async def add_all(self) -> None:
        """Add the rest of the chart."""
        if self.is_whole_chart:
            return
        for line in await records_of(self._rpc, self._patient):
            self.lines.setdefault(line.record, line)
        if outage_since_ms() is None:
            await wait_until_visible(self._rpc)  # An uncertified record would look forbidden.
        self.is_whole_chart = True

    async def _load_recent(self, checks: Sequence[Check], record_ids: Iterable[bytes]) -> bool:
        """Fill `lines` from the recent events and the state. Return False if a bundle began in an earlier block."""
        heights = [check.height for check in checks if check.height]
        if not heights or any(check.record for check in checks):
            heights.append(max(0, await self._rpc.certified_height() - RECENT_BLOCKS))
        after = Cursor(min(heights), -1)
        recent_lines = await records_of(self._rpc, self._patient, with_parts=True, after=after)
        corrected_ids = [
            codec.decode(entry.event.data, corrections.Corrected, EVENT_BYTES_MAX).outdated
            async for entry in events_of(self._rpc, (corrections.CORRECTED.name,), self._patient, after)
        ]
        if outage_since_ms() is not None:
            return False
        await wait_until_visible(self._rpc)  # The state must include all those events.
        lines = {line.record: line for line in without_parts(recent_lines)}
        own_ids = {check.record for check in checks if check.record}
        # No event links a record to the full chain of versions that it continues.
        wanted_ids = {*own_ids, *record_ids}.difference(lines).union(corrected_ids, map(counterpart, lines))
        if (stored_lines := await existing_lines_of(self._rpc, self._patient, wanted_ids)) is None:
            return False
        for line in stored_lines:
            is_in_segment = lines.get(line.record, line).is_in_segment
            lines[line.record] = replace(line, is_in_segment=is_in_segment)
        # A queued part's bundle has a shorter id, and is not on the ledger.
        bundle_ids = {check.bundle for check in checks if len(check.bundle) == ID_BYTES}
        bundle_ids |= {lines[record_id].bundle for record_id in own_ids & lines.keys()}
        counts = Counter((line.author, line.bundle) for line in recent_lines)
        if not bundle_ids <= {
            line.bundle for line in recent_lines if counts[line.author, line.bundle] == line.count
        }:
            return False
        self.lines.update(lines)
        return True
