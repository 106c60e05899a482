"""The strict reading rule for FHIR: an element that changes a resource's meaning is never ignored.

Source: FHIR R4, conformance-rules.html#isModifier and extensibility.html#modifierExtension.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final

from consilium.formats import strict
from consilium.formats.fhir.elements import Member, in_a_line
from consilium.ledger.errors import Refusal

HARMLESS: Final = (
    *("resourceType", "id", "text", "language", "contained"),
    *("meta.versionId", "meta.lastUpdated", "meta.profile", "meta.source", "meta.tag"),
    *("*.id", "*.display", "*coding.version", "*coding.userSelected"),
)
"""Elements that never change what a resource says. A contained resource is read if a reference leads to it."""
MODIFIERS_OF_RESOURCES: Final = frozenset(
    {
        *("active", "clinicalStatus", "deceasedBoolean", "deceasedDateTime", "doNotPerform", "implicitRules"),
        *("intent", "isSubpotent", "status", "use", "verificationStatus"),
    }
)
MODIFIERS_OF_ELEMENTS: Final = frozenset({"comparator", "doNotPerform", "exclude"})


@contextmanager
def read_resource(
    resource: dict[str, Any],
    refusal: Refusal,
    harmless: Collection[str] = (),
    *,
    understood: Collection[str] = (),
    name: str | None = None,
) -> Iterator[Member]:
    """Yield a resource for reading. If the block succeeds, report the elements that it did not read.

    Args:
        resource: The parsed resource.
        refusal: Builds the exception for a resource that cannot be read safely.
        harmless: Paths for `strict.unread`, in addition to `HARMLESS`. They cannot excuse a modifier element.
        understood: The URLs of the modifier extensions that the reader handles.
        name: The start of each path in messages. The default is the resource type.

    Raises:
        Refused: The caller's error, if the resource has another modifier extension, or if the block left a modifier
            element unread in an element that it used.
    """
    name = name or in_a_line(resource.get("resourceType") or "resource")
    for path, url in _modifier_extensions({**resource, "contained": None}, name):
        if url not in understood:
            raise refusal(f"{path}: the modifier extension {url!r} changes the meaning, and is not supported")
    tracked_resource = strict.track(resource)
    yield Member(tracked_resource, name, refusal)
    for path in _unread_modifiers(tracked_resource, name, MODIFIERS_OF_RESOURCES):
        raise refusal(f"{path}: this element changes the meaning, and is not supported here")
    strict.report_unread(tracked_resource, name, (*HARMLESS, *harmless))


def _modifier_extensions(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, list):
        for position, child in enumerate(value):
            yield from _modifier_extensions(child, f"{path}[{position}]")
    elif isinstance(value, dict):
        for key, child in dict.items(value):
            if key == "modifierExtension" and child:
                for extension in child if isinstance(child, list) else [child]:
                    url = extension.get("url") if isinstance(extension, dict) else None
                    yield f"{path}.{key}", in_a_line(url or "")
            elif isinstance(child, dict | list):
                yield from _modifier_extensions(child, f"{path}.{in_a_line(key)}")


def _unread_modifiers(value: Any, path: str, modifiers: Collection[str]) -> Iterator[str]:
    if isinstance(value, list):
        for position, child in enumerate(value):
            yield from _unread_modifiers(child, f"{path}[{position}]", modifiers)
    elif isinstance(value, strict.Tracked) and (value.used or modifiers is MODIFIERS_OF_RESOURCES):
        for key, child in dict.items(value):
            if key in value.used:
                yield from _unread_modifiers(child, f"{path}.{key}", MODIFIERS_OF_ELEMENTS)
            elif key in modifiers and child not in (None, "") and child is not _NEUTRAL.get(key):
                yield f"{path}.{key}"


_NEUTRAL: Final = {
    "active": True,
    "deceasedBoolean": False,
    "doNotPerform": False,
    "exclude": False,
    "isSubpotent": False,
}
"""For each modifier element, the value that means the same as omitting the element."""
