"""Find the compartments that an event about a patient's records concerns."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final

from consilium.client.rpc.values import BEFORE_ALL
from consilium.contracts.records import records
from consilium.contracts.registry import default_registry
from consilium.contracts.writing import corrections
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.node.rpc.api import NodeApi

CHARTS_MAX: Final = 16
"""How many indexes a listener keeps, so that it does not read a chart again for each page of events."""
EVENTS_PER_PAGE: Final = 1_000
_INDEXED_KINDS: Final = frozenset({records.ANCHORED.name, corrections.CORRECTED.name})
_EVENT_KINDS: Final = default_registry().events


class ChartIndex:
    """The compartments whose readers see each record and bundle of a patient. Only events link a bundle to them."""

    def __init__(self, patient: bytes) -> None:
        self._patient = patient
        self._indexed_until = BEFORE_ALL
        self._compartments: dict[bytes, tuple[bytes, ...]] = {}
        self._bundles_by_record: dict[bytes, bytes] = {}

    async def update(self, api: NodeApi) -> None:
        """Add the patient's new records and corrections. Concurrent calls add each event once."""
        while page := await api.events(self._indexed_until, EVENTS_PER_PAGE, _INDEXED_KINDS, self._patient):
            for row in page:
                if row.cursor > self._indexed_until:
                    self._add(row.event)
                    self._indexed_until = row.cursor
            await asyncio.sleep(0)

    def concerns(self, event: Event, compartments: set[bytes]) -> bool:
        """Return whether an event about a record, a bundle or an erasure concerns one of these compartments."""
        body = decode_event(event)
        if hasattr(body, "record"):
            index_keys = [body.record]
        elif hasattr(body, "bundle"):
            index_keys = [(getattr(body, "author", None) or event.subjects[:2][-1]) + body.bundle]
        elif not (index_keys := body.records):  # The erasure covers a compartment or the whole chart.
            return body.compartment is None or body.compartment in compartments
        return self.has_any(index_keys, compartments)

    def has_any(self, index_keys: Iterable[bytes], compartments: set[bytes]) -> bool:
        """Return whether one of these records or bundles belongs to one of these compartments."""
        return any(compartments.intersection(self._compartments.get(key, ())) for key in index_keys)

    def _add(self, event: Event) -> None:
        body = decode_event(event)
        if event.kind == records.ANCHORED.name:
            self._bundles_by_record[body.record] = event.subjects[1] + body.bundle
            compartments = {body.compartment}
        else:
            # The readers of an earlier version see its correction, or they would take that version as current.
            compartments = set(self._compartments[body.outdated])
        for key in (body.record, self._bundles_by_record[body.record]):
            self._compartments[key] = tuple(compartments.union(self._compartments.get(key, ())))


def decode_event(event: Event) -> Any:
    """Return the data of an event of the shared contracts."""
    return codec.decode(event.data, _EVENT_KINDS[event.kind].data, EVENT_BYTES_MAX)
