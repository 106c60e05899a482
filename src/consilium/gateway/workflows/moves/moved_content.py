"""Rewrite a misfiled resource for the right chart, so that it carries nothing of the wrong patient.

For example, a result gets the new subject, and loses its narrative and its reference to the wrong patient's visit.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from consilium.formats.fhir.definitions import types
from consilium.formats.fhir.values import parts, text
from consilium.formats.text_search import folded
from consilium.gateway.protocols.writes.steps import authors_meta
from consilium.gateway.workflows.moves.related_records import SHARED_TYPES
from consilium.ingest.validation.references import ABOUT
from consilium.ingest.withdrawn_versions import UNKNOWN

NUMBER_CHARS_MIN: Final = 5
"""A shorter identifier is not searched for, because it would match ordinary values."""
_PERSONAL_TYPES: Final = ("Account", "Coverage", "Encounter", "Patient", "RelatedPerson")
_OPTIONAL_LISTS: Final = ("related", "encounter")
"""The lists of references in `DocumentReference.context`, from which a reference can be left out."""
_WORD: Final = re.compile(r"[^\W_]+")

Resource = Mapping[str, Any]


class ContentRewriter:
    """Rewrites the resources of one move. `carried` has the references to the resources that reach the right chart."""

    def __init__(self, wrong_patient: bytes, right_patient: bytes, carried: Collection[str]) -> None:
        self._wrong_patient = f"Patient/{wrong_patient.hex()}"
        self._right_patient = {"reference": f"Patient/{right_patient.hex()}"}
        self._carried = carried

    def rewrite(self, resource: Resource, labels: Sequence[Mapping[str, str]] = ()) -> dict[str, Any]:
        """Return a resource as the right chart stores it, with these security labels added."""
        contained = [
            part for part in parts(resource.get("contained")) if part["resourceType"] not in _PERSONAL_TYPES
        ]
        references = {*self._carried, "#", *(f"#{part.get('id')}" for part in contained)}
        meta = authors_meta(resource)
        security = [*meta.get("security", ())]
        if security := security + [label for label in labels if label not in security]:
            meta["security"] = security
        rewritten = self._element({**resource, "contained": contained, "meta": {}}, references)
        return {**rewritten, "meta": meta} if meta else rewritten

    def _element(self, element: Resource, references: Collection[str]) -> dict[str, Any]:
        definition = types().get(text(element.get("resourceType")))
        required = {name for names in (definition.required if definition else ()) for name in names}
        rewritten: dict[str, Any] = {}
        for name, value in element.items():
            if definition is not None and name == "text":
                continue
            is_optional = name not in required if definition else name in _OPTIONAL_LISTS
            children = [
                self._child(child, name if definition else "", references)
                for child in (value if isinstance(value, list) else [value])
            ]
            if is_optional:
                children = [child for child in children if child is not UNKNOWN]
            if children and children != [{}]:
                rewritten[name] = children if isinstance(value, list) else children[0]
        return rewritten

    def _child(self, child: Any, resource_element: str, references: Collection[str]) -> Any:
        """Rewrite one value. A reference to something that stays behind becomes `UNKNOWN`."""
        if not isinstance(child, dict):
            return child
        reference = text(child.get("reference"))
        if reference == self._wrong_patient or (resource_element in ABOUT and reference not in references):
            return self._right_patient
        if reference in references or reference.partition("/")[0].partition("?")[0] in SHARED_TYPES:
            return child
        if reference or resource_element == "encounter" or child.get("type") in _PERSONAL_TYPES:
            return UNKNOWN
        return self._element(child, references)


def names_patient(
    resource: Resource, wrong_patient: Sequence[Resource], right_patient: Sequence[Resource]
) -> bool:
    """Return whether a resource's text or files contain a name or number that only the wrong patient has.

    Each patient is given as a list of Patient resources. Images and compressed files are not searched.
    """
    words = {word for content in _texts(resource) for word in _words(content)}
    right_words = {word for detail in _details(right_patient) for word in detail}
    return any(detail <= words and not detail <= right_words for detail in _details(wrong_patient))


def _details(patients: Sequence[Resource]) -> Iterator[set[str]]:
    """Yield the words of each identifier, and those of each family name with its first given name."""
    for patient in patients:
        for identifier in parts(patient.get("identifier")):
            if len(number := text(identifier.get("value"))) >= NUMBER_CHARS_MIN:
                yield _words(number)
        for name in parts(patient.get("name")):
            full_name = " ".join([*name.get("given", ())[:1], text(name.get("family"))])
            yield _words(full_name) or _words(text(name.get("text")))


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, list):
        for child in value:
            yield from _texts(child)
    elif isinstance(value, dict):
        for name, child in value.items():
            if name == "data" and isinstance(child, str):
                with suppress(ValueError):
                    content = base64.b64decode(child)
                    yield from (content.decode(encoding, "replace") for encoding in ("utf-8", "latin-1"))
            else:
                yield from _texts(child)


def _words(content: str) -> set[str]:
    return {folded(word) for word in set(_WORD.findall(content))}
