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
_QUALIFYING_ATTRIBUTES: Final = frozenset({"codeSystem", "unit", "use"})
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
    """Return the unused content. An entirely unused element is reported as one item, with all its descendants."""
    touched_elements = {element for element, _ in source.used} | set(source.reasons)
    for element in reversed(list(source.root.iter())):
        if any(child in touched_elements for child in element):
            touched_elements.add(element)
    return list(
        _walk(source, touched_elements, source.root, "/ClinicalDocument", _UNMAPPED, is_clinical=None)
    )


def _walk(
    source: Source,
    touched_elements: set[Element],
    element: Element,
    path: str,
    reason: str,
    *,
    is_clinical: bool | None,
) -> Iterator[Unconverted]:
    """Yield the unused content of an element. `is_clinical` is None outside the body's sections."""
    reason, is_clinical = source.reasons.get(element, (reason, is_clinical))
    is_entirely_unused = not any(child in touched_elements for child in element)
    values = _values(source, element, is_deep=is_entirely_unused)
    if unconverted_text := " ".join(values):
        yield Unconverted(path, unconverted_text, reason, bool(is_clinical))
    if is_entirely_unused:
        return
    counts = Counter(child.tag for child in element)
    seen_counts: Counter[str] = Counter()
    overflow_text = io.StringIO()
    for position, child in enumerate(element):
        name = local_name(child.tag)
        if position >= SEPARATE_SIBLINGS_MAX and child not in touched_elements:
            seen_counts[child.tag] += 1
            overflow_text.writelines(
                f"{unused_text} " for unused_text in _values(source, child, is_deep=True)
            )
            continue
        seen_counts[child.tag] += 1
        if name in _STRUCTURE:
            continue
        step = f"{name}[{seen_counts[child.tag]}]" if counts[child.tag] > 1 else name
        is_child_clinical = is_clinical
        if name in ("entry", "nonXMLBody"):
            is_child_clinical = True
        elif local_name(element.tag) != "entry" and _is_administrative(child):
            is_child_clinical = is_clinical and False
        yield from _walk(
            source, touched_elements, child, f"{path}/{step}", reason, is_clinical=is_child_clinical
        )
    if unconverted_text := overflow_text.getvalue().strip():
        yield Unconverted(
            f"{path}/*[position()>{SEPARATE_SIBLINGS_MAX}]",
            unconverted_text,
            reason,
            is_clinical is not False,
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
    if attributes.keys() - _QUALIFYING_ATTRIBUTES:
        attribute_text = " ".join(f'{key}="{value}"' for key, value in attributes.items())
        yield f"{name}({attribute_text})"
    has_text = (element, TEXT) not in source.used
    if has_text and (text := collapsed(element.text or "")):
        yield text
    for child in element:
        if is_deep:
            yield from _values(source, child, is_deep=True)
        if has_text and (text := collapsed(child.tail or "")):
            yield text
