"""Find the records that staff may want to move with a misfiled one, and the shared resources that a move copies.

A record's own parts always move with it, and `client.operations.charts.family` defines those.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from consilium.gateway.protocols.writes.references import links_in
from consilium.gateway.shared.charts.assembly import IDENTIFIED
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ingest.matching.fingerprints import holds_original

SHARED_TYPES: Final = IDENTIFIED | {"Endpoint", "Medication", "Substance"}
"""The types that many patients' records can refer to. A move copies such a resource, and leaves it in both charts."""
_MEMBER_ELEMENTS: Final = ("result", "hasMember", "specimen", "media", "imagingStudy", "section")


class RelatedRecords:
    """Follows the references among the institution's own records in a chart. The methods are CPU-heavy."""

    def __init__(self, chart: OpenChart, institution: bytes) -> None:
        self._patient = f"Patient/{chart.patient.hex()}"
        self._entries = {
            reference_to(entry): entry
            for entry in chart
            if entry.author == institution
            and entry.type != "Patient"
            and not (entry.is_patient_supplied or entry.is_generated)
        }

    def is_movable(self, entry: Entry) -> bool:
        """Return whether an entry is one of the institution's records about this patient."""
        return reference_to(entry) in self._entries and not self._is_shared(entry)

    def group_of(self, record: Entry) -> list[Entry]:
        """Return the other records of the same report, panel or message, in the chart's order."""
        groups = [{entry, *members} for entry in self._entries.values() if (members := self._members(entry))]
        related = {record}
        while joined := [group for group in groups if group & related and not group <= related]:
            related.update(*joined)
        return [
            entry
            for entry in self._entries.values()
            if entry in related and entry != record and entry.type != "Binary"
        ]

    def among(self, record_ids: Collection[bytes]) -> list[Entry]:
        """Return the movable entries that have these record ids."""
        return [
            entry for entry in self._entries.values() if entry.record in record_ids and self.is_movable(entry)
        ]

    def shared_by(self, records: Sequence[Entry]) -> list[Entry]:
        """Return the practitioners, medicines and other shared resources that some records need."""
        shared: list[Entry] = []
        referring = [record for record in records if not holds_original(record.resource)]
        while referring := [
            entry for entry in self._targets(referring) if self._is_shared(entry) and entry not in shared
        ]:
            shared += referring
        return shared

    def _members(self, entry: Entry) -> list[Entry]:
        """Return the parts of a report or panel, or the records that were converted from an original.

        A visit or an insurance appears in many messages, so it would join them all. It is therefore no member.
        """
        is_original = holds_original(entry.resource)
        if not is_original and entry.resource.keys().isdisjoint(_MEMBER_ELEMENTS):
            return []
        links = [link for link in links_in(entry.resource) if is_original or link.keys[1] in _MEMBER_ELEMENTS]
        members = [self._entries[link.text] for link in links if link.text in self._entries]
        return [
            member
            for member in members
            if member.type not in ("Coverage", "Encounter", "RelatedPerson") and not self._is_shared(member)
        ]

    def _targets(self, records: Iterable[Entry]) -> list[Entry]:
        references = dict.fromkeys(link.text for record in records for link in links_in(record.resource))
        return [self._entries[reference] for reference in references if reference in self._entries]

    def _is_shared(self, entry: Entry) -> bool:
        return entry.type in SHARED_TYPES and all(
            link.text != self._patient for link in links_in(entry.resource)
        )


def reference_to(entry: Entry) -> str:
    """Return the reference by which the chart's other resources name an entry."""
    return f"{entry.type}/{entry.id}"
