"""Choose which of the institution's own records a search for some resource types must decrypt.

For example, a search for Conditions in a chart with 5,000 Observations decrypts the Conditions, the Patient, and the
Encounters to which those Conditions refer. The Encounters only give the references their ids. All other records are
deferred until a request needs the whole chart.

A record's type is encrypted, so the import journal supplies it. A record that the journal lacks is never deferred.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from consilium.client.operations.network.history import RecordLine
from consilium.gateway.shared.charts.assembly import RELATIVE_REFERENCE, references_in
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.readers.reference_names import is_urn
from consilium.ingest.validation.sender_addresses import base_in

RECORDS_MIN: Final = 256
"""A chart with fewer own records is always opened whole, because it opens faster than it could be opened twice."""
NEVER_DEFERRED: Final = frozenset({"Basic", "Binary", "Patient"})
"""Every result needs the Patient, the links to other accounts and the acceptances. A file may hold any resource."""


class Deferral:
    """The records among `own_ids` that a search for `resource_types` can leave encrypted.

    Attributes:
        types_by_record: The type of each deferred record.
    """

    def __init__(
        self,
        resource_types: Collection[str],
        own_ids: Collection[bytes],
        fingerprints: Iterable[RecordFingerprint],
    ) -> None:
        needed_types = NEVER_DEFERRED.union(resource_types)
        self._fingerprints = {
            fingerprint.record: fingerprint
            for fingerprint in fingerprints
            if fingerprint.record in own_ids
            and fingerprint.kind not in needed_types
            and _is_resource(fingerprint)
        }
        self.types_by_record: Final = {
            record_id: fingerprint.kind for record_id, fingerprint in self._fingerprints.items()
        }

    def keep_versions_together(self, record_lines: Sequence[RecordLine]) -> None:
        """Stop deferring the records of which another version is needed."""
        needed_ids = {line.record for line in record_lines}.difference(self.types_by_record)
        for record_id in with_versions(needed_ids, record_lines).intersection(self.types_by_record):
            del self.types_by_record[record_id], self._fingerprints[record_id]

    def referenced_by(self, payloads: Iterable[bytes]) -> set[bytes]:
        """Return all deferred records that a reference in these resources could mean."""
        references = {reference for payload in payloads for reference in references_in(payload)}
        names = {name for reference in references for name in _names_meant_by(reference)}
        named_types = {name.partition("?")[0].partition("/")[0] for name in names}
        return {
            record_id
            for record_id, fingerprint in self._fingerprints.items()
            if fingerprint.reference in names
            or (fingerprint.kind in named_types and not names.isdisjoint(_names_of(fingerprint)))
        }


def with_versions(record_ids: Iterable[bytes], record_lines: Sequence[RecordLine]) -> set[bytes]:
    """Return these records with all their other versions."""
    versions = _versions_by_record(record_lines)
    return {version for record_id in record_ids for version in versions.get(record_id, (record_id,))}


def _is_resource(fingerprint: RecordFingerprint) -> bool:
    """Return whether a fingerprint was made from a FHIR resource. A chart serves any other content as a Binary."""
    return bool(fingerprint.kind) and fingerprint.content not in (b"", fingerprint.record)


def _names_of(fingerprint: RecordFingerprint) -> list[str]:
    """Return the keys under which `_names_meant_by` finds a record.

    The journal has a record's full URL or its `Type/id`, but not both. `Type/` stands for an unknown id, and `Type?`
    for the unknown identifiers.
    """
    reference, resource_type = fingerprint.reference, fingerprint.kind
    is_id_known = base_in(reference) is not None or reference.startswith(f"{resource_type}/")
    names = [reference, f"{resource_type}?", *([] if is_id_known else [f"{resource_type}/"])]
    if not is_urn(reference) and (match := RELATIVE_REFERENCE.fullmatch(reference)):
        names.append(match[1])
    return names


def _names_meant_by(reference: str) -> list[str]:
    names = [reference]
    if "?" in reference:
        names.append(f"{reference.partition('?')[0]}?")
    if match := RELATIVE_REFERENCE.fullmatch(reference):
        names += [match[1], f"{match[1].partition('/')[0]}/"]
    return names


def _versions_by_record(record_lines: Sequence[RecordLine]) -> Mapping[bytes, Sequence[bytes]]:
    """Map each record that has several versions to all of them."""
    successors = {line.record: line.later for line in record_lines if line.later is not None}
    versions_by_record: dict[bytes, list[bytes]] = {}
    for first_id in successors.keys() - successors.values():
        versions = [first_id]
        while versions[-1] in successors:
            versions.append(successors[versions[-1]])
        versions_by_record |= dict.fromkeys(versions, versions)
    return versions_by_record
