"""By what names FHIR resources speak of devices and people: identifiers first, then type and id.

An id counts on one server alone, an identifier everywhere. An address that is made up for one bundle (`urn:uuid:…`) is
a name only where nothing else is known.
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
    """A resource, to look into."""
    return Member(found.value, found.kind, BAD_MEMBER)


def names(found: Found) -> Names:
    """Of a resource."""
    known = list(member(found)["identifier"].names())
    if found.container is None and found.id:
        known.append(f"{found.kind}|{found.id}")
    return bounded(known)


def codes(concept: Member) -> Names:
    """What a CodeableConcept says: its codings, or its text alone as `|text`."""
    return bounded(concept.codes())


def referred(document: Document, source: Found, reference: Member) -> Names:
    """Of what a Reference in `source` means, whether or not the document has it."""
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


def means(document: Document, source: Found, reference: Member, kind: str) -> bool:
    """Whether a Reference is to a resource of this type."""
    target = document.follow(reference.value, source)
    if target is not None:
        return target.kind == kind
    typed = _TYPED.fullmatch(reference["reference"].text())
    return kind in (reference["type"].text(), typed and typed[1])


def bounded(found: Iterable[str]) -> Names:
    """As many names as a thing may have, each once."""
    return elements.bounded(found, NAMES_MAX)
