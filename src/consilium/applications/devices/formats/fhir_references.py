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
from consilium.formats import Document, Found, Member, elements

_TYPED: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+)/([^/]+)(?:/_history/.*)?")


def member(found: Found) -> Member:
    """Wrap a resource for checked access to its elements."""
    return Member(found.value, found.kind, BAD_MEMBER)


def names(found: Found) -> Names:
    """Return a resource's identifiers, followed by its type and id."""
    known = list(member(found)["identifier"].names())
    if found.container is None and found.id:
        known.append(f"{found.kind}|{found.id}")
    return bounded(known)


def codes(concept: Member) -> Names:
    """Return a CodeableConcept's codings, or `|text` if it has only text."""
    return bounded(concept.codes())


def target_names(document: Document, source: Found, reference: Member) -> Names:
    """Return the names of a Reference's target, whether or not the document contains it."""
    target = document.follow(reference.value, source)
    known = [] if target is None else list(names(target) or filter(None, [target.full_url]))
    known += reference["identifier"].names() if reference else ()
    written = reference["reference"].text() if reference else ""
    typed = _TYPED.fullmatch(written)
    if typed is not None:
        known.append(f"{typed[1]}|{typed[2]}")
    elif written and not written.startswith("#") and not known:
        known.append(written)
    return bounded(known)


def refers_to_type(document: Document, source: Found, reference: Member, kind: str) -> bool:
    """Return whether a Reference points to a resource of this type."""
    target = document.follow(reference.value, source)
    if target is not None:
        return target.kind == kind
    typed = _TYPED.fullmatch(reference["reference"].text())
    return kind in (reference["type"].text(), typed and typed[1])


def bounded(found: Iterable[str]) -> Names:
    """Remove duplicate names and limit them to NAMES_MAX."""
    return elements.bounded(found, NAMES_MAX)
