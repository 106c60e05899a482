"""List the values of a CDA document that the conversion did not use."""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Iterator
from typing import Final
from xml.etree.ElementTree import Element

from consilium.ingest.readers.cda.elements import TEXT, Source, collapsed, local_name
from consilium.ingest.readers.unconverted import Unconverted

SEPARATE_SIBLINGS_MAX: Final = 1_000
"""An element's unused children after this many are one item, which bounds the memory for the list."""

_STRUCTURE: Final = frozenset({"templateId", "typeId", "realmCode"})
_STRUCTURAL_ATTRIBUTES: Final = frozenset(
    {
        *("classCode", "typeCode", "determinerCode", "contextConductionInd", "contextControlCode"),
        *("inversionInd", "type", "schemaLocation", "ID", "operator", "mediaType", "representation"),
        *(
            "codeSystemName",
            "codeSystemVersion",
            "valueSet",
            "nullFlavor",
            "institutionSpecified",
        ),
    }
)
_DEFAULTS: Final = frozenset(
    {("moodCode", "EVN"), ("moodCode", "EVN.CRT"), ("negationInd", "false"), ("inclusive", "true")}
)
_QUALIFYING: Final = frozenset({"codeSystem", "unit", "use"})
"""Attributes that say nothing if they are the only ones left on their element."""
_ADMINISTRATIVE: Final = frozenset(
    {
        *("id", "author", "performer", "informant", "participant", "encounter", "addr", "telecom"),
        *("reference", "manufacturerOrganization", "languageCode", "sequenceNumber", "statusCode"),
    }
)
"""Parts of an entry that say who recorded it and where, but not what happened to the patient."""
_UNMAPPED: Final = "the conversion has no mapping for it"


def leftovers(source: Source) -> list[Unconverted]:
    """Return the unused content. An element of which nothing was used is one item, with everything inside it."""
    touched = {element for element, _ in source.used} | set(source.reasons)
    for element in reversed(list(source.root.iter())):
        if any(child in touched for child in element):
            touched.add(element)
    return list(_walk(source, touched, source.root, "/ClinicalDocument", _UNMAPPED, is_clinical=None))


def _walk(
    source: Source,
    touched: set[Element],
    element: Element,
    path: str,
    reason: str,
    *,
    is_clinical: bool | None,
) -> Iterator[Unconverted]:
    """Yield the unused content of an element. `is_clinical` is None outside the body's sections."""
    reason, is_clinical = source.reasons.get(element, (reason, is_clinical))
    is_whole = not any(child in touched for child in element)
    values = _values(source, element, is_deep=is_whole)
    if value := " ".join(values):
        yield Unconverted(path, value, reason, bool(is_clinical))
    if is_whole:
        return
    counts = Counter(child.tag for child in element)
    seen: Counter[str] = Counter()
    rest = io.StringIO()
    for place, child in enumerate(element):
        name = local_name(child.tag)
        if place >= SEPARATE_SIBLINGS_MAX and child not in touched:
            seen[child.tag] += 1
            rest.writelines(f"{one} " for one in _values(source, child, is_deep=True))
            continue
        seen[child.tag] += 1
        if name in _STRUCTURE:
            continue
        step = f"{name}[{seen[child.tag]}]" if counts[child.tag] > 1 else name
        inner = is_clinical
        if name in ("entry", "nonXMLBody"):
            inner = True
        elif local_name(element.tag) != "entry" and _is_administrative(child):
            inner = is_clinical and False
        yield from _walk(source, touched, child, f"{path}/{step}", reason, is_clinical=inner)
    if value := rest.getvalue().strip():
        yield Unconverted(
            f"{path}/*[position()>{SEPARATE_SIBLINGS_MAX}]", value, reason, is_clinical is not False
        )


def _is_administrative(element: Element) -> bool:
    name = local_name(element.tag)
    if name in ("entryRelationship", "component"):
        return any(local_name(child.tag) == "encounter" for child in element)
    return name in _ADMINISTRATIVE and element.get("typeCode") not in ("CSM", "DEV")


def _values(source: Source, element: Element, *, is_deep: bool) -> Iterator[str]:
    """Yield an element's unused attributes and text as `name(attribute="value") text`."""
    name = local_name(element.tag)
    if name in _STRUCTURE:
        return
    attributes = {
        local_name(key): value
        for key, value in element.attrib.items()
        if value.strip()
        and (element, key) not in source.used
        and local_name(key) not in _STRUCTURAL_ATTRIBUTES
        and (key, value) not in _DEFAULTS
        and (key != "inclusive" or "value" in element.attrib)
    }
    if attributes.keys() - _QUALIFYING:
        listed = " ".join(f'{key}="{value}"' for key, value in attributes.items())
        yield f"{name}({listed})"
    has_text = (element, TEXT) not in source.used
    if has_text and (text := collapsed(element.text or "")):
        yield text
    for child in element:
        if is_deep:
            yield from _values(source, child, is_deep=True)
        if has_text and (text := collapsed(child.tail or "")):
            yield text
