"""Read a CDA document into FHIR resources, and keep the original document with them."""

from __future__ import annotations

import hashlib
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from consilium.ingest.readers.cda.conversion import converted
from consilium.ingest.readers.cda.scan import CdaScanResult, scan
from consilium.ingest.readers.content import Content
from consilium.ingest.readers.converted import (
    Json,
    labelled,
    names,
    references,
    resource,
    resource_urn,
    valid_resources,
)
from consilium.ingest.readers.original import ORIGINAL_BYTES_MAX, original_document
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.readers.xml_encoding import xml_text
from consilium.ingest.validation.problems import Problem
from consilium.ledger.errors import Refused

MEDIA_TYPE: Final = "application/hl7-sda+xml"

_ROOT: Final = re.compile(r"<(?:[\w.-]+:)?ClinicalDocument\b")
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_ACT_CODES: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_IDENTIFIER_TYPES: Final = "http://terminology.hl7.org/CodeSystem/v2-0203"
_NATIONAL: Final = re.compile(
    r"urn:oid:(?:2\.16\.840\.1\.113883\.(?:4\.(?:1|3\.\d+|6|572|927)|2\..+)|1\.2\.276\.0\.76\.4\.8|1\.2\.250\.1\.213\.1\.4\..+)"
    r"|https?://hl7\.org/fhir/sid/.*"
)
"""Matches identifier systems of states and insurers, which are never medical record numbers."""


class ClinicalDocuments:
    """The reader for C-CDA documents."""

    name: Final = "C-CDA"

    def is_form_of(self, content: Content) -> bool:
        """Return whether the content is XML with a ClinicalDocument element."""
        return content.beginning.startswith("<") and _ROOT.search(content.beginning) is not None

    def read(self, content: Content) -> Iterator[Document]:
        """Yield the file's single document."""
        raw = content.whole(ORIGINAL_BYTES_MAX)
        text = xml_text(content)
        found = scan(text)
        if found.patients > 1:
            raise Refused(
                "bundle.several_patients", f"the document has {found.patients} patients (recordTarget)"
            )
        remarks: list[Problem] = []
        made = _made(text, names(hashlib.sha256(raw).digest()), found, remarks)
        patient = next((one.full_url for one in made if one.value["resourceType"] == "Patient"), None)
        others = [one for one in made if one.full_url != patient]
        yield Document(
            [*made, original_document(raw, MEDIA_TYPE, "the original", patient, references(others))],
            remarks=remarks,
        )


def _made(text: bytes, base: uuid.UUID, found: CdaScanResult, remarks: list[Problem]) -> list[Resource]:
    """Convert a document to valid R4 resources, with ids derived from its hash."""
    entries, unread = converted(text)
    if unread:
        told = f"{unread} of its entries cannot be converted and are kept only in the original"
        remarks.append(Problem("bundle.bad_message", "ClinicalDocument", told))
    renamed = {
        full_url.rpartition(":")[2]: resource_urn(base, number)[9:]
        for number, (full_url, _) in enumerate(entries)
    }
    values = {
        f"urn:uuid:{renamed[full_url.rpartition(':')[2]]}": _with_labels(_renamed(value, renamed), found)
        for full_url, value in entries
    }
    while True:
        made = [
            resource(_closed(value, values), value["resourceType"], name) for name, value in values.items()
        ]
        good = {str(one.full_url): one for one in valid_resources(made, remarks)}
        if len(good) == len(values):
            return list(good.values())
        # Dropping a resource removes the references to it, which may invalidate others.
        values = {name: values[name] for name in good}


def _renamed(value: Json, renamed: Mapping[str, str]) -> Json:
    text = _UUID.sub(lambda one: renamed.get(one[0], one[0]), msgspec.json.encode(value).decode())
    found: Json = msgspec.json.decode(text)
    # Profile conformance has not been checked.
    found.get("meta", {}).pop("profile", None)
    if found["resourceType"] == "Patient":
        _mark_record_number(found)
    return found


def _with_labels(value: Json, found: CdaScanResult) -> Json:
    if value["resourceType"] == "Patient":
        return value  # The Patient stays unlabelled, because every chart needs it.
    value = labelled(value, found.confidentiality)
    if not found.sensitivities:
        return value
    labels = [{"system": _ACT_CODES, "code": code} for code in sorted(found.sensitivities)]
    meta = value.get("meta", {})
    return {**value, "meta": {**meta, "security": [*meta.get("security", []), *labels]}}


def _mark_record_number(patient: Json) -> None:
    """Mark the first non-national identifier as the medical record number, because CDA identifiers have no type."""
    for one in patient.get("identifier", []):
        system = one.get("system", "")
        if "value" in one and system and not _NATIONAL.fullmatch(system):
            one.setdefault("type", {"coding": [{"system": _IDENTIFIER_TYPES, "code": "MR"}]})
            return


def _closed(value: Any, names: Mapping[str, Any]) -> Any:
    """Remove references to resources that are not imported, keeping their display text."""
    if isinstance(value, list):
        return [one for one in (_closed(item, names) for item in value) if one not in ({}, [])]
    if not isinstance(value, dict):
        return value
    target = value.get("reference")
    if isinstance(target, str) and target.startswith("urn:uuid:") and target not in names:
        value = {name: one for name, one in value.items() if name != "reference"}
    found = {name: _closed(one, names) for name, one in value.items()}
    return {name: one for name, one in found.items() if one not in ({}, [])}
