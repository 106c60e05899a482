"""Recover what an HL7 v2 sender called its records, from the original messages that the chart stores.

For example, a program without the import journal sends an order, and later its cancellation. The order's record lacks
the key by which the cancellation names it, but converting the stored message again gives that key.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.client.crypto.envelope import HeaderFields
from consilium.ingest.matching import order_status
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, original_bytes, parse
from consilium.ledger.errors import Refused


class MessageKeys:
    """Collects the keys in one chart's messages. `notes` has the status changes in each original, by its record id."""

    def __init__(self, fingerprinter: Fingerprinter) -> None:
        self.notes: dict[bytes, list[RecordFingerprint]] = {}
        self._fingerprinter = fingerprinter
        self._conversions: dict[tuple[bytes, bytes], list[RecordFingerprint]] = {}
        self._essences: dict[tuple[bytes, bytes, bytes], list[bytes]] = {}
        """The essences of each message's numbered resources, by its hash, their identifiers and their codes."""

    def read(self, original: RecordFingerprint, resource: Mapping[str, Any]) -> None:
        """Convert the message in a record, if it has one. This is CPU-heavy."""
        from consilium.ingest.readers.input_files import read_chart  # The readers are slow to import.

        if not (content := original_bytes(resource)).lstrip(b"\x0b\r\n").startswith(b"MSH"):
            return
        try:
            entries = read_chart(content).entries
        except Refused:
            return  # The message needs a sender's profile, so its records are matched by their content alone.
        for entry in entries:
            if (version := entry.version) is None:
                continue
            header = HeaderFields(entry.resource_type, "", "", "")
            converted = self._fingerprinter.of(b"", header, parse(entry.raw), version)
            if converted.key and not converted.is_original and converted.kind != "Patient":
                self._conversions.setdefault((original.source, converted.essence), []).append(converted)
                if converted.marks:
                    names = (original.source, converted.marks, converted.concept)
                    self._essences.setdefault(names, []).append(converted.essence)
            self.notes.setdefault(original.record, []).extend(
                order_status.status_note(
                    self._fingerprinter.mark("group", change.group), change.status, version
                )
                for change in version.statuses
            )

    def with_key(self, fingerprint: RecordFingerprint) -> RecordFingerprint:
        """Return a record's fingerprint with its sender's keys and times, if its message converts to that record.

        An earlier release may have converted other fields, so identifiers and codes suffice if they are unambiguous.
        """
        essences = set(self._essences.get((fingerprint.source, fingerprint.marks, fingerprint.concept), ()))
        essence = essences.pop() if len(essences) == 1 else fingerprint.essence
        if not (conversions := self._conversions.get((fingerprint.source, essence))):
            return fingerprint
        converted = conversions.pop(0)
        return fingerprint._replace(
            key=converted.key,
            group=converted.group,
            series=converted.series,
            alias=converted.alias,
            alias_group=converted.alias_group,
            sent_ms=converted.sent_ms,
            sequence=converted.sequence,
        )
