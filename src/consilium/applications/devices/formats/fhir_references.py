"""Collect the names by which FHIR resources refer to devices and people: identifiers first, then type and id.

An id is valid on only one server, whereas an identifier is global. A bundle-local URL (`urn:uuid:…`) is used only
if there is no other name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from consilium.applications.devices.errors import BAD_MEMBER
from consilium.applications.devices.model.readings import NAMES_MAX, Names
from consilium.formats import Document, LocatedResource, Member, elements

_TYPED: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+)/([^/]+)(?:/_history/.*)?")


def member(resource: LocatedResource) -> Member:
    """Wrap a resource for checked access to its elements."""
    return Member(resource.value, resource.kind, BAD_MEMBER)


def names(resource: LocatedResource) -> Names:
    """Return a resource's identifiers, followed by its type and id."""
    resource_names = list(member(resource)["identifier"].names())
    if resource.container is None and resource.id:
        resource_names.append(f"{resource.kind}|{resource.id}")
    return bounded(resource_names)


def codes(concept: Member) -> Names:
    """Return a CodeableConcept's codings, or `|text` if it has only text."""
    return bounded(concept.codes())


def target_names(document: Document, source: LocatedResource, reference: Member) -> Names:
    """Return the names of a Reference's target, whether or not the document contains it."""
    target = document.follow(reference.value, source)
    collected_names = [] if target is None else list(names(target) or filter(None, [target.full_url]))
    collected_names += reference["identifier"].names() if reference else ()
    reference_text = reference["reference"].text() if reference else ""
    match = _TYPED.fullmatch(reference_text)
    if match is not None:
        collected_names.append(f"{match[1]}|{match[2]}")
    elif reference_text and not reference_text.startswith("#") and not collected_names:
        collected_names.append(reference_text)
    return bounded(collected_names)


def refers_to_type(
    document: Document, source: LocatedResource, reference: Member, resource_type: str
) -> bool:
    """Return whether a Reference points to a resource of this type."""
    target = document.follow(reference.value, source)
    if target is not None:
        return target.kind == resource_type
    match = _TYPED.fullmatch(reference["reference"].text())
    return resource_type in (reference["type"].text(), match and match[1])


def bounded(all_names: Iterable[str]) -> Names:
    """Remove duplicate identifiers, and keep at most NAMES_MAX of them."""
    return elements.bounded(all_names, NAMES_MAX)
