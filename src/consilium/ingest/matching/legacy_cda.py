"""Link the records that release ef180154 converted from a C-CDA document to the resources of today's converter.

That release named resources after the whole document, wrote identifiers differently and lost codes, so its records
have little in common with a later export. But the chart has their original. Converting it again gives the name that
each entry has in every export, which is the record's `successor`.
"""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.crypto.envelope import HeaderFields
from consilium.formats.fhir import values
from consilium.formats.fhir.oids import system_of
from consilium.ingest.matching.conversions import GROUPED_KINDS, overlap, pair_conversions
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, parse
from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

MEDIA_TYPE: Final = "application/hl7-sda+xml"
"""Only that release stored originals with this media type."""

_URI: Final = "urn:ietf:rfc:3986"
_PLACEHOLDERS: Final = frozenset(
    {
        "Unknown allergen",
        "Unknown condition",
        "Unknown diagnosis",
        "Procedure code not specified",
        "Medication information not available",
        "Medication information not provided",
    }
)
"""The texts that the release invented for entries that name nothing."""
_DEBUG_TEXT: Final = re.compile(r"\w+=(?:None|'[^']*') \w+=")
"""Matches the text that the release gave a null code, or an age that it mistook for a problem."""
_FINDINGS: Final = ("value", "component", "conclusion", "presentedForm", "note", "period")


class _Entry(NamedTuple):
    """A resource in the form in which both conversions are compared. `ids` do not depend on the resource's type."""

    fingerprint: RecordFingerprint
    ids: frozenset[bytes]
    is_empty: bool


class LegacyDocuments:
    """Collects a chart's records one at a time, and keeps only their hashes. The methods are CPU-heavy."""

    def __init__(self, marks: Fingerprinter) -> None:
        self._marks = marks
        self._reconverted: dict[bytes, list[_Entry]] = {}
        self._recorded: dict[bytes, _Entry] = {}

    def note(self, one: RecordFingerprint, resource: Mapping[str, Any]) -> None:
        """Remember what `link` needs to know about a record."""
        if one.is_original:
            if one.source not in self._reconverted and (document := _document(resource)) is not None:
                self._reconverted[one.source] = list(self._convert(document))
        elif one.reference.startswith("urn:uuid:"):
            self._recorded[one.record] = self._entry(one, _comparable(resource))

    def link(self, fingerprints: Iterable[RecordFingerprint]) -> dict[bytes, RecordFingerprint]:
        """Return the fingerprints that have a successor, by record."""
        groups: dict[bytes, list[RecordFingerprint]] = {}
        for one in fingerprints:
            if one.source in self._reconverted and one.record in self._recorded:
                groups.setdefault(one.source, []).append(one)
        return {one.record: one for source, olds in groups.items() for one in self._linked(source, olds)}

    def _linked(self, source: bytes, olds: Sequence[RecordFingerprint]) -> Iterator[RecordFingerprint]:
        entries = self._reconverted[source]
        news = [one.fingerprint._replace(source=source) for one in entries]
        recorded = [[self._recorded[one.record].fingerprint._replace(source=source)] for one in olds]
        pairs = pair_conversions(dict(enumerate(news)), recorded)
        successors = {old.record: news[position] for position, (_, old) in pairs.items()}
        patient = next((one for one in news if one.kind == "Patient"), None)
        for old in olds:
            if (new := successors.get(old.record)) is not None:
                # The identifiers and codes also find the record if a later export changes the entry's name.
                yield old._replace(
                    successor=new.name, updated_ms=new.updated_ms, marks=new.marks, concept=new.concept
                )
                continue
            # An empty record has nothing to lose, so any export of this patient withdraws it.
            entry = self._recorded[old.record]
            if (new := patient if entry.is_empty else _same_entry(entry, entries)) is not None:
                yield old._replace(successor=new.name, updated_ms=new.updated_ms)

    def _convert(self, document: bytes) -> Iterator[_Entry]:
        """Yield a document's resources, or nothing if today's reader refuses it."""
        with contextlib.suppress(Refused), contextlib.closing(in_memory(document)) as content:
            (read,) = ClinicalDocuments().read(content)
            for item in read.items:
                if isinstance(item, Resource) and item.full_url:
                    resource = parse(item.raw)
                    header = HeaderFields(resource["resourceType"], resource["id"], "", item.full_url)
                    one = self._marks.of(b"", header, resource)
                    if (period := data_period(resource)) is not None:
                        one = one._replace(period=(period.start_ms, period.end_ms))
                    yield self._entry(one, resource)

    def _entry(self, one: RecordFingerprint, resource: Mapping[str, Any]) -> _Entry:
        one = one._replace(marks=self._marks.identifiers(one.kind, resource))
        untyped = one._replace(marks=self._marks.identifiers("", resource))
        return _Entry(
            self._marks.converted(one, resource, b""),
            frozenset(untyped.identifiers[::2]),
            _is_empty(resource),
        )


def _same_entry(old: _Entry, entries: Sequence[_Entry]) -> RecordFingerprint | None:
    """Return the resource for an entry that the release converted twice, or to another type."""
    was = old.fingerprint
    with_id = (one.fingerprint for one in entries if one.ids & old.ids)
    return next((new for new in with_id if was.codes & new.codes and overlap(was, new)), None)


def _document(original: Mapping[str, Any]) -> bytes | None:
    """Return the document that an original holds, if the release stored it."""
    for part in values.parts(original.get("content")):
        for attachment in values.parts(part.get("attachment")):
            if attachment.get("contentType") == MEDIA_TYPE and isinstance(attachment.get("data"), str):
                with contextlib.suppress(ValueError):
                    return base64.b64decode(attachment["data"])
    return None


def _comparable(resource: Mapping[str, Any]) -> dict[str, Any]:
    """Return a resource with today's form of its identifiers. A blood pressure panel gets its components' codes."""
    found = {**resource, "identifier": [_identifier(one) for one in values.parts(resource.get("identifier"))]}
    if components := values.parts(resource.get("component")):
        concepts = (one for part in (resource, *components) for one in values.parts(part.get("code")))
        found["code"] = {"coding": [coding for one in concepts for coding in values.parts(one.get("coding"))]}
    return found


def _identifier(one: Mapping[str, Any]) -> Mapping[str, Any]:
    system, value = str(one.get("system", "")), one.get("value")
    if system in (value, f"urn:oid:{value}") and system.startswith("urn:"):
        return {"system": _URI, "value": system.lower()}
    if not system and isinstance(value, str) and ":" in value:  # Some encounters have "root:extension".
        root, _, extension = value.partition(":")
        return {"system": system_of(root), "value": extension}
    return {**one, "system": system.lower()} if system.startswith("urn:uuid:") else one


def _is_empty(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource only groups others, or stands for an entry that names nothing."""
    if any(name.startswith(_FINDINGS) for name in resource):
        return False
    concepts = (*values.parts(resource.get("code")), *values.parts(resource.get("medicationCodeableConcept")))
    texts = [str(one.get("text")) for one in concepts if "coding" not in one]
    kind = resource.get("resourceType")
    is_placeholder = any(one in _PLACEHOLDERS or _DEBUG_TEXT.match(one) for one in texts)
    return kind in GROUPED_KINDS or is_placeholder or (kind == "Encounter" and "type" not in resource)
