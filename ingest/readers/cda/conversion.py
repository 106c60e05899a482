"""Convert a CDA document to FHIR with `ccda-to-fhir`, keeping only the resources that belong in a chart.

The library has global state and logs patient data, so conversions are serialised and its loggers are disabled. An
entry that it cannot read is skipped, and remains available in the original.
"""

from __future__ import annotations

import importlib
import logging
import pkgutil
import threading
from collections.abc import Sequence
from typing import Any, Final

from consilium.ingest.readers.converted import Json

KEPT: Final = frozenset(
    {
        *("Patient", "Condition", "AllergyIntolerance", "Immunization", "Observation", "DiagnosticReport"),
        *(
            "MedicationRequest",
            "MedicationStatement",
            "MedicationDispense",
            "Medication",
            "Procedure",
            "Encounter",
        ),
        *("Practitioner", "PractitionerRole", "Organization", "Location", "Device"),
    }
)
"""The resource types to import. Narrative, care plans and provenance remain only in the original."""

_NAMESPACE: Final = "{urn:hl7-org:v3}"
_TYPE: Final = "{http://www.w3.org/2001/XMLSchema-instance}type"
_HEADER: Final = frozenset(
    f"{_NAMESPACE}{one}"
    for one in (
        *(
            "realmCode",
            "typeId",
            "id",
            "code",
            "title",
            "effectiveTime",
            "confidentialityCode",
            "languageCode",
        ),
        *("setId", "versionNumber", "recordTarget", "component"),
    )
)
_LIBRARY: Final = "ccda_to_fhir"
_one_at_a_time: Final = threading.Lock()


def converted(text: bytes) -> tuple[list[tuple[str, Json]], int]:
    """Convert a UTF-8 document that has passed `scan`. Return its resources with fullUrls, and the number skipped."""
    with _one_at_a_time:
        _load()
        document, unread = _document(text)
        if document is None:
            return [], unread
        from ccda_to_fhir import convert_document

        try:
            made = convert_document(document)["bundle"]["entry"]
        except Exception:  # noqa: BLE001 - whatever the library does not expect in a document: the original has it
            return [], unread + 1
    kept = [
        (one["fullUrl"], one["resource"])
        for one in made
        if "fullUrl" in one and one["resource"].get("resourceType") in KEPT
    ]
    clear = [(name, value) for name, value in kept if not _misleads(value)]
    return clear, unread + len(kept) - len(clear)


def _misleads(value: Json) -> bool:
    """Return whether this is a negated allergy. The library marks that only in an extension, so it looks confirmed."""
    return value["resourceType"] == "AllergyIntolerance" and "code" not in value


def _load() -> None:
    """Import all of the library's modules, then disable their loggers."""
    library = importlib.import_module(_LIBRARY)
    for one in pkgutil.walk_packages(library.__path__, f"{_LIBRARY}."):
        importlib.import_module(one.name)
    for name in list(logging.root.manager.loggerDict):
        if name.partition(".")[0] == _LIBRARY:
            logging.getLogger(name).disabled = True
    # Loggers that are made later have no handler of their own.
    whole = logging.getLogger(_LIBRARY)
    whole.propagate = False
    whole.handlers = [logging.NullHandler()]
    whole.disabled = False


def _document(text: bytes) -> tuple[Any, int]:
    """Parse a document, dropping unreadable parts. Return it (None on failure) and the number of parts dropped."""
    from ccda_to_fhir.ccda.parser import parse_ccda
    from lxml import etree

    try:
        root = etree.fromstring(
            text, etree.XMLParser(encoding="utf-8", resolve_entities=False, no_network=True)
        )
    except etree.XMLSyntaxError:
        return None, 1
    for moment in root.iterfind(f".//{_NAMESPACE}substanceAdministration/{_NAMESPACE}effectiveTime[@value]"):
        # Without this type, the library reads a point in time as an open interval and drops it.
        if _TYPE not in moment.attrib:
            moment.set(_TYPE, "TS")
    unread = 0
    for cut in (_nothing, _templates, _entries, _sections, _participations):
        try:
            unread += cut(root)
            return parse_ccda(etree.tostring(root, encoding="unicode")), unread
        except Exception:  # noqa: BLE001 - see `converted`
            continue
    return None, unread + 1


# These steps progressively remove parts of a document that the library rejects. Each returns the number of records
# lost.


def _nothing(root: Any) -> int:
    return 0


def _templates(root: Any) -> int:
    """Remove the header's template ids, because many real documents violate their rules."""
    for one in list(root.iterfind(f"{_NAMESPACE}templateId")):
        root.remove(one)
    return 0


def _entries(root: Any) -> int:
    from ccda_to_fhir.ccda.models import Entry

    return _without_unreadable(list(root.iter(f"{_NAMESPACE}entry")), Entry)


def _sections(root: Any) -> int:
    from ccda_to_fhir.ccda.models import Section

    return _without_unreadable(list(root.iter(f"{_NAMESPACE}section")), Section)


def _participations(root: Any) -> int:
    """Remove the header's participants, such as authors, signers and the custodian."""
    for one in list(root):
        if one.tag not in _HEADER:
            root.remove(one)
    return 0


def _without_unreadable(elements: Sequence[Any], model: Any) -> int:
    from ccda_to_fhir.ccda.parser import parse_ccda_fragment
    from lxml import etree

    count = 0
    for one in elements:
        try:
            parse_ccda_fragment(etree.tostring(one, encoding="unicode", with_tail=False), model)
        except Exception:  # noqa: BLE001 - see `converted`
            one.getparent().remove(one)
            count += 1
    return count
