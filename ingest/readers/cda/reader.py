"""Clinical documents as a form of health records: the chart that a converter makes of one, and the document whole."""

from __future__ import annotations

import hashlib
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from consilium.ingest.readers.cda.conversion import converted
from consilium.ingest.readers.cda.scan import Scanned, scan
from consilium.ingest.readers.content import Content
from consilium.ingest.readers.converted import Json, labelled, named, names, references, resource, sound
from consilium.ingest.readers.original import ORIGINAL_BYTES_MAX, kept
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
"""Numbers that a state or an insurer gives: they are nobody's record numbers."""


class ClinicalDocuments:
    """See the module."""

    name: Final = "C-CDA"

    def is_form_of(self, content: Content) -> bool:
        """Whether its first element is a clinical document's."""
        return content.beginning.startswith("<") and _ROOT.search(content.beginning) is not None

    def read(self, content: Content) -> Iterator[Document]:
        """The one document."""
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
            [*made, kept(raw, MEDIA_TYPE, "the original", patient, references(others))], remarks=remarks
        )


def _made(text: bytes, base: uuid.UUID, found: Scanned, remarks: list[Problem]) -> list[Resource]:
    """What the converter made of it and R4 allows, under names that follow from the document."""
    entries, unread = converted(text)
    if unread:
        told = f"{unread} of its entries cannot be converted, and are in the original alone"
        remarks.append(Problem("bundle.bad_message", "ClinicalDocument", told))
    renamed = {
        full_url.rpartition(":")[2]: named(base, number)[9:] for number, (full_url, _) in enumerate(entries)
    }
    values = {
        f"urn:uuid:{renamed[full_url.rpartition(':')[2]]}": _with_labels(_renamed(value, renamed), found)
        for full_url, value in entries
    }
    while True:
        made = [
            resource(_closed(value, values), value["resourceType"], name) for name, value in values.items()
        ]
        good = {str(one.full_url): one for one in sound(made, remarks)}
        if len(good) == len(values):
            return list(good.values())
        # What is dropped is no longer referred to, and then that may lack something.
        values = {name: values[name] for name in good}


def _renamed(value: Json, renamed: Mapping[str, str]) -> Json:
    text = _UUID.sub(lambda one: renamed.get(one[0], one[0]), msgspec.json.encode(value).decode())
    found: Json = msgspec.json.decode(text)
    # Nobody has checked that it is what a profile asks for.
    found.get("meta", {}).pop("profile", None)
    if found["resourceType"] == "Patient":
        _mark_record_number(found)
    return found


def _with_labels(value: Json, found: Scanned) -> Json:
    if value["resourceType"] == "Patient":
        return value  # who somebody is: each chart that is opened says it
    value = labelled(value, found.confidentiality)
    if not found.sensitivities:
        return value
    labels = [{"system": _ACT_CODES, "code": code} for code in sorted(found.sensitivities)]
    meta = value.get("meta", {})
    return {**value, "meta": {**meta, "security": [*meta.get("security", []), *labels]}}


def _mark_record_number(patient: Json) -> None:
    """CDA gives numbers no type. The first that its institution gave is the patient's record number there."""
    for one in patient.get("identifier", []):
        system = one.get("system", "")
        if "value" in one and system and not _NATIONAL.fullmatch(system):
            one.setdefault("type", {"coding": [{"system": _IDENTIFIER_TYPES, "code": "MR"}]})
            return


def _closed(value: Any, names: Mapping[str, Any]) -> Any:
    """Without references to what does not go in; what they say in words stays."""
    if isinstance(value, list):
        return [one for one in (_closed(item, names) for item in value) if one not in ({}, [])]
    if not isinstance(value, dict):
        return value
    target = value.get("reference")
    if isinstance(target, str) and target.startswith("urn:uuid:") and target not in names:
        value = {name: one for name, one in value.items() if name != "reference"}
    found = {name: _closed(one, names) for name, one in value.items()}
    return {name: one for name, one in found.items() if one not in ({}, [])}
