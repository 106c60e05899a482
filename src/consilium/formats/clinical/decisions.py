"""Read a prescriber's decisions about medicines, as `web/clinical/decisions.ts` does.

For example, Dr Lee stops the ramipril that another hospital ordered. She cannot edit that order, so she writes a
MedicationStatement with the extension `DECISION`. It supersedes the earlier records about ramipril in every list.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Final

from consilium.formats.clinical.order_links import OrderLinks, identifiers_of
from consilium.formats.clinical.records import (
    AnyRecord,
    Finder,
    Record,
    RecordedResource,
    modifier_urls,
    resolve,
)
from consilium.formats.clinical.substance_names import medication_keys, substance_key
from consilium.formats.fhir.display import ClinicalDate, clinical_date, select
from consilium.formats.fhir.values import Resource, parts, text

DECISION: Final = "urn:consilium:medication-decision"
"""The extension of a MedicationStatement whose `valueCode` is a key of `DECISION_STATUSES`."""
REVIEW: Final = "urn:consilium:medication-review"
"""The extension of a List that says who reviewed the medication list, and when."""
DECISION_STATUSES: Final = {
    "stop": "stopped",
    "pause": "on-hold",
    "resume": "active",
    "change": "active",
    "confirm": "active",
}

_DATE_SPAN_HOURS: Final = {4: 367 * 24, 7: 32 * 24, 10: 36}
"""Maps the length of a date without a time to how long after its start in UTC it ends in the last time zone."""


def decision_of(resource: Resource) -> str:
    """Return the kind of decision that a resource states, such as `stop`, or an empty string."""
    if resource.get("resourceType") != "MedicationStatement":
        return ""
    extensions = parts(resource.get("extension"))
    kind = next((text(part.get("valueCode")) for part in extensions if part.get("url") == DECISION), "")
    is_valid = kind in DECISION_STATUSES and DECISION_STATUSES[kind] == resource.get("status")
    return kind if is_valid and not any(modifier_urls(resource)) else ""


def is_review(resource: Resource) -> bool:
    """Return whether a resource says that a clinician has reviewed the medication list."""
    is_current_list = resource.get("resourceType") == "List" and resource.get("status") == "current"
    return is_current_list and REVIEW in select(resource, "extension.url")


def asserted_date(record: AnyRecord) -> ClinicalDate:
    """Return when a record was written. The own date of a statement is when the patient began to take the medicine."""
    return clinical_date(record.resource.get("dateAsserted")) or record.date


class Decisions[EntryT: RecordedResource]:
    """The decisions among a chart's confirmed records. A patient's own record is never a decision."""

    def __init__(self, records: Iterable[Record[EntryT]], links: OrderLinks[EntryT], find: Finder) -> None:
        self._links, self._find = links, find
        self._keys: dict[AnyRecord, set[str]] = {}
        self._kinds = {
            record: kind
            for record in sorted(records, key=_sequence, reverse=True)
            if not record.entry.is_patient_supplied and (kind := decision_of(record.resource))
        }
        self._targets = {decision: self._targets_of(decision) for decision in self._kinds}
        self._sequences = {decision: _sequence(decision) for decision in self._kinds}
        self._after: dict[AnyRecord, list[Record[EntryT]]] = {}
        self._superseding: dict[AnyRecord, Record[EntryT] | None] = {}

    def kind(self, record: Record[EntryT] | None) -> str:
        """Return the kind of a decision, or an empty string for any other record."""
        return self._kinds.get(record, "") if record else ""

    def keys(self, record: Record[EntryT]) -> set[str]:
        """Return what identifies a record's medicine. A decision also has the names of the records that it cites."""
        if record not in self._keys:
            names = select(record.resource, "derivedFrom.display") if self.kind(record) else []
            self._keys[record] = (medication_keys(record) | {substance_key(text(name)) for name in names}) - {
                ""
            }
        return self._keys[record]

    def cites(self, decision: Record[EntryT], record: Record[EntryT]) -> bool:
        """Return whether a decision names a record in `derivedFrom`. Several medicines can share an identifier."""
        targets = self._targets[decision]
        return id(record.resource) in targets or (
            not targets.isdisjoint(identifiers_of(record.resource)) and self._is_about(decision, record)
        )

    def after(self, record: Record[EntryT]) -> list[Record[EntryT]]:
        """Return the decisions about a record's medicine that were made after it, newest first."""
        if self._kinds and record not in self._after:
            keys, identifiers = self._related_keys(record), set(identifiers_of(record.resource))
            date = asserted_date(record)
            self._after[record] = [
                decision
                for decision, targets in self._targets.items()
                if decision is not record
                and (
                    id(record.resource) in targets
                    or (
                        not keys.isdisjoint(self.keys(decision))
                        and (targets & identifiers or _precedes(record, date, self._sequences[decision]))
                    )
                )
            ]
        return self._after.get(record, [])

    def superseding(self, record: Record[EntryT]) -> Record[EntryT] | None:
        """Return the newest decision that takes a record's place in the list. The record may be unconfirmed."""
        if record not in self._superseding:
            self._superseding[record] = self._find_superseding(record)
        return self._superseding[record]

    def _find_superseding(self, record: Record[EntryT]) -> Record[EntryT] | None:
        is_resumed = False
        for decision in self.after(record):
            kind = self._kinds[decision]
            is_resumed = is_resumed or kind == "resume"
            if (
                kind in ("stop", "change")
                or (kind == "pause" and not is_resumed)
                or (kind == "resume" and record.has("on-hold"))
                or (kind == "confirm" and record.entry.is_patient_supplied)
            ):
                return decision
        return None

    def _is_about(self, decision: Record[EntryT], record: Record[EntryT]) -> bool:
        return not self.keys(decision).isdisjoint(self._related_keys(record))

    def _related_keys(self, record: Record[EntryT]) -> set[str]:
        return self.keys(record).union(*map(self.keys, self._links.orders_since(record)))

    def _targets_of(self, decision: Record[EntryT]) -> set[object]:
        targets: set[object] = set()
        for reference in select(decision.resource, "derivedFrom"):
            targets.update(identifiers_of(reference), [id(resolve(decision.resource, reference, self._find))])
        return targets


def _sequence(record: AnyRecord) -> tuple[float, int]:
    return asserted_date(record).start.timestamp(), record.entry.recorded_ms


def _precedes(record: AnyRecord, date: ClinicalDate, decision_sequence: tuple[float, int]) -> bool:
    """Return whether a record is older than a decision. If its date leaves that open, the ledger's order decides."""
    if date.has_time:
        return (date.start.timestamp(), record.entry.recorded_ms) < decision_sequence
    decided_s, decision_recorded_ms = decision_sequence
    age = timedelta(seconds=decided_s - date.start.timestamp())
    is_possibly_older = age > -timedelta(days=1) and record.entry.recorded_ms <= decision_recorded_ms
    return is_possibly_older or age >= timedelta(hours=_DATE_SPAN_HOURS[len(date.iso)])
