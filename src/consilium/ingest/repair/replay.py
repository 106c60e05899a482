"""Build in memory the chart that a sequence of imports gives, with the rules of a real import."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from consilium.client.operations.records.records import Payload
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.order_status import with_status
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.validation.bundle import Entry


class Replay:
    """A chart in memory. Methods are CPU-heavy and do no I/O.

    Attributes:
        index: The versions of each resource.
        payloads: The content of each version, by its id.
        converted_types: The hash of each original, with each resource type that was converted from it.
        message_times: The sender's times of each message.
    """

    def __init__(self, fingerprinter: Fingerprinter) -> None:
        self._fingerprinter = fingerprinter
        self._contents: dict[bytes, bytes | None] = {}
        self.index = RecordIndex()
        self.payloads: dict[bytes, Payload] = {}
        self.converted_types: set[tuple[bytes, str]] = set()
        self.message_times: set[tuple[int, int]] = set()

    def add(
        self, payloads: Sequence[Payload], entries: Sequence[Entry], source: bytes = b""
    ) -> DeduplicationResult:
        """Import the resources that were converted from the original with the hash `source`."""
        changes = RecordDeduplicator(self._fingerprinter, self.index, contents=self._contents).sort(
            payloads, entries
        )
        for payload, fingerprint in zip(changes.payloads, changes.fingerprints, strict=True):
            self._keep(fingerprint.record, payload)
        for copy in changes.copies:
            origin = self.payloads[copy.origin]
            raw = with_status(origin.raw, copy.new.kind, copy.status) if copy.status else origin.raw
            self._keep(copy.new.record, replace(origin, raw=raw, record=copy.new.record))
        self.converted_types |= {(source, entry.resource_type) for entry in entries}
        self.message_times |= {
            (entry.version.sent_ms, entry.version.message_ms)
            for entry in entries
            if entry.version is not None
        }
        return changes

    def _keep(self, record_id: bytes, payload: Payload) -> None:
        self.payloads[record_id], self._contents[record_id] = payload, payload.raw
