"""Notice a converted record that its sender has filed under two patients.

For example, a laboratory sends report F17 for Eva, sees its mistake, and sends F17 again for Ada without retracting it.
Senders reuse their numbers, so the importer withdraws nothing, and tells a reviewer if the times agree too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.formats.fhir.values import parts, text
from consilium.ingest.matching.arrivals import Arrival
from consilium.ingest.matching.chart_changes import NumberedRecord
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, Stage
from consilium.ingest.matching.record_index import RecordIndex

NOTICE: Final = (
    "The chart of account {account} has a record with the same number and time. Ask the sender which patient is "
    "right, and withdraw the other copy with its parts."
)
_REPORT_NAMES: Final = {
    "DiagnosticReport": "Report",
    "Composition": "Document",
    "DocumentReference": "Document",
}
NAMES_BY_KIND: Final = _REPORT_NAMES | {
    "Encounter": "Visit",
    "Immunization": "Vaccination",
    "MedicationAdministration": "Administration",
    "MedicationDispense": "Dispensation",
    "MedicationRequest": "Order",
    "Procedure": "Procedure",
    "ServiceRequest": "Order",
}
_ORDER_KINDS: Final = ("MedicationDispense", "MedicationRequest", "ServiceRequest")
"""An order's time is that of its message, so a repetition can be later, or have no time."""
_ORDER_NUMBER_CHARS_MIN: Final = 4
"""A shorter number may only count a patient's orders."""
_NO_NUMBER: Final = "9999"
"""The CDC's guide gives this number to every refused vaccination."""


def numbered_records(arrival: Arrival) -> list[NumberedRecord]:
    """Return each number of a converted record that has a time."""
    new = arrival.new
    if new.kind not in NAMES_BY_KIND or not new.source or new.is_original or new.stage is Stage.RETRACTED:
        return []
    if (start_ms := new.period[0]) is None and new.kind not in _ORDER_KINDS:
        return []
    resource = arrival.resource
    # A fingerprint lacks a document's `masterIdentifier`, but its key derives from that.
    key = arrival.version.key if "masterIdentifier" in resource else ""
    return [
        NumberedRecord(new.record, new.kind, f"{text(identifier.get('system'))}|{number}", start_ms or 0, key)
        for identifier in (*parts(resource.get("masterIdentifier")), *parts(resource.get("identifier")))
        if (number := text(identifier.get("value"))) not in ("", _NO_NUMBER)
        and (new.kind not in _ORDER_KINDS or len(number) >= _ORDER_NUMBER_CHARS_MIN)
    ]


def distinctive(records: Sequence[NumberedRecord]) -> list[NumberedRecord]:
    """Leave out a C-CDA document's other entries, because some systems give them the same ids for every patient."""
    has_document = any(record.kind == "Composition" for record in records)
    return [record for record in records if record.kind in _REPORT_NAMES or not has_document]


def placement_names(record: NumberedRecord) -> list[str]:
    """Return the names under which the journal remembers a record's charts. An order has one for each of two days."""
    day = record.start_ms // DAY_MS
    times = (day, day + 1) if record.kind in _ORDER_KINDS else (record.start_ms,)
    return [f"{NAMES_BY_KIND[record.kind].lower()} {time} {record.identifier}" for time in times]


def still_in(
    index: RecordIndex, fingerprinter: Fingerprinter, records: Sequence[NumberedRecord]
) -> list[NumberedRecord]:
    """Return one number for each of these records that a chart has not withdrawn."""

    def is_same(record: NumberedRecord, stored: RecordFingerprint) -> bool:
        tolerance_ms = DAY_MS if record.kind in _ORDER_KINDS else 0
        if record.kind != stored.kind or abs(record.start_ms - (stored.period[0] or 0)) > tolerance_ms:
            return False
        return fingerprinter.mark(
            "identifier", f"{record.kind} {record.identifier}"
        ) in stored.identifiers or bool(record.key and fingerprinter.mark("key", record.key) == stored.key)

    found = []
    for *_, newest in filter(None, index.resources):
        if newest.kind in NAMES_BY_KIND and not newest.withdrawal and newest.stage is not Stage.RETRACTED:
            found += [record for record in records if is_same(record, newest)][:1]
    return found
