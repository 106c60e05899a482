"""Derive a Provenance for each record from its ledger metadata, and an Organization for each member institution.

These resources are not stored. They come from an open chart, so they describe only records that the requester may read.

Source: FHIR R4 provenance.html; US Core 6.1.0, Provenance profile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from consilium.client.operations.charts.accounting_export import Names, instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.builders import coded
from consilium.gateway.shared.charts.chart import Entry, OpenChart

PROVENANCE: Final = "Provenance"
ORGANIZATION: Final = "Organization"
PREFIX: Final = "ledger-"
"""A derived Provenance's id is this prefix and the record's ledger id."""
RECEIPT: Final = "urn:consilium:receipt"
"""The extension with the URL of the record's receipt."""
RECORD_SYSTEM: Final = "urn:consilium:record"
_AUTHOR: Final = coded("http://terminology.hl7.org/CodeSystem/provenance-participant-type", "author")
_TRANSMITTER: Final = coded(
    "http://hl7.org/fhir/us/core/CodeSystem/us-core-provenance-participant-type", "transmitter"
)


@dataclass(frozen=True, slots=True)
class Institutions:
    """The names of the member institutions, and the ledger id of the one that runs this gateway, if it is known."""

    names: Names = field(default_factory=dict)
    own_id: bytes = b""

    def organization(self, institution_id: bytes) -> Entry:
        """Return a named institution as an Organization, which belongs to no patient."""
        resource = {
            "resourceType": ORGANIZATION,
            "id": institution_id.hex(),
            "identifier": [{"system": IDENTITY_SYSTEM, "value": institution_id.hex()}],
            "active": True,
            "name": self.names[institution_id],
        }
        return Entry(ORGANIZATION, institution_id.hex(), "1", resource, b"", b"", b"", 0)

    def organizations(self) -> list[Entry]:
        """Return all named institutions."""
        return [self.organization(identity) for identity in self.names]

    def reference(self, institution_id: bytes) -> dict[str, Any]:
        """Return a Reference to an institution. If its name is unknown, the Reference has only its ledger id."""
        logical_reference = {
            "type": ORGANIZATION,
            "identifier": {"system": IDENTITY_SYSTEM, "value": institution_id.hex()},
        }
        if institution_id not in self.names:
            return logical_reference
        return {
            "reference": f"{ORGANIZATION}/{institution_id.hex()}",
            **logical_reference,
            "display": self.names[institution_id],
        }


NO_INSTITUTIONS: Final = Institutions()


@dataclass(frozen=True, slots=True)
class Provenances:
    """Derives the Provenances for one request.

    `base` is the endpoint's URL. A Provenance reveals that its target exists, so there is none for a resource type
    that `may_read` rejects.
    """

    institutions: Institutions
    base: str
    may_read: Callable[[str], bool]

    def of_entries(self, entries: Iterable[Entry]) -> list[Entry]:
        """Return the Provenances of current resources."""
        return [self._derive(entry, is_superseded=False) for entry in entries if self._has_provenance(entry)]

    def versions(self, chart: OpenChart, provenance_id: str) -> list[Entry]:
        """Return the versions of a derived Provenance, newest first, or an empty list if the chart lacks its record.

        After a correction, version 2 refers to the superseded version of the target.
        """
        target = find_record(chart, provenance_id)
        if target is None or not self._has_provenance(target):
            return []
        is_current = chart.find(target.type, target.id) is target
        superseded_flags = (False,) if is_current else (True, False)
        return [self._derive(target, is_superseded=is_superseded) for is_superseded in superseded_flags]

    def _has_provenance(self, entry: Entry) -> bool:
        is_described = (
            bool(entry.record) and not (entry.deleted or entry.is_generated) and entry.type != PROVENANCE
        )
        return is_described and self.may_read(entry.type)

    def _derive(self, target: Entry, *, is_superseded: bool) -> Entry:
        identifier, version = f"{PREFIX}{target.record.hex()}", "2" if is_superseded else "1"
        history = f"/_history/{target.version}" if is_superseded else ""
        patient: dict[str, Any] = {"reference": f"Patient/{target.patient.hex()}"}
        author = patient if target.is_patient_supplied else self.institutions.reference(target.author)
        agents = [{"type": _AUTHOR, "who": author}]
        if self.institutions.own_id:
            gateway = {"type": "Device", "display": "Consilium FHIR endpoint"}
            operator = self.institutions.reference(self.institutions.own_id)
            agents.append({"type": _TRANSMITTER, "who": gateway, "onBehalfOf": operator})
        original = {"identifier": {"system": RECORD_SYSTEM, "value": target.record.hex()}}
        resource = {
            "resourceType": PROVENANCE,
            "id": identifier,
            "meta": {"versionId": version, "lastUpdated": instant(target.recorded_ms)},
            "extension": [{"url": RECEIPT, "valueUrl": f"{self.base}/{PROVENANCE}/{identifier}/$receipt"}],
            "target": [{"reference": f"{target.type}/{target.id}{history}"}],
            "recorded": instant(target.recorded_ms),
            "agent": agents,
            "entity": [{"role": "source", "what": original}],
        }
        return Entry(
            type=PROVENANCE,
            id=identifier,
            version=version,
            resource=resource,
            original=b"",
            record=target.record,
            author=target.author,
            recorded_ms=target.recorded_ms,
            patient=target.patient,
        )


def find_record(chart: OpenChart, provenance_id: str) -> Entry | None:
    """Return the version of a resource that the derived Provenance with this id describes, or None."""
    entries_by_id: dict[str, Entry] | None = chart.index.get(PREFIX)
    if entries_by_id is None:
        older_versions = (version for versions in chart.older.values() for version in versions)
        entries_by_id = chart.index[PREFIX] = {
            f"{PREFIX}{version.record.hex()}": version
            for version in (*older_versions, *chart)
            if not version.is_generated
        }
    return entries_by_id.get(provenance_id)
