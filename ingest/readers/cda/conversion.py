"""What the library `ccda-to-fhir` makes of a clinical document, cut to what belongs into a chart.

It keeps some things in its modules and writes what it meets to the standard output, names included: so one document is
converted at a time, and its loggers are silent. Where it cannot read an entry, that stays in the original, and the
others are converted.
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
"""What goes in beside the original. Narrative, plans and who wrote what stay there."""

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
    """The resources with their fullUrls, and how many entries could not be read. `text` is in UTF-8, and was
    scanned."""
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
    """Whether it is the denial of one allergy: the library says that in an extension alone, and who overlooks it
    reads a confirmed allergy."""
    return value["resourceType"] == "AllergyIntolerance" and "code" not in value


def _load() -> None:
    """All modules of the library, and then no word from them."""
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
    """The document as the library has it, without the sections that it cannot read; None where it reads nothing."""
    from ccda_to_fhir.ccda.parser import parse_ccda
    from lxml import etree

    try:
        root = etree.fromstring(
            text, etree.XMLParser(encoding="utf-8", resolve_entities=False, no_network=True)
        )
    except etree.XMLSyntaxError:
        return None, 1
    for moment in root.iterfind(f".//{_NAMESPACE}substanceAdministration/{_NAMESPACE}effectiveTime[@value]"):
        # Without its type, the library takes a point in time for a span without an end, and loses it.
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


# What is taken away, step by step, where the library refuses a document for one thing that is odd. Each says how many
# records went with it.


def _nothing(root: Any) -> int:
    return 0


def _templates(root: Any) -> int:
    """The rules of its header: half of the world's documents break one."""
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
    """Who wrote, signed and keeps it."""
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
