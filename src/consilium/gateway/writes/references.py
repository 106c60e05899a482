"""Find and rewrite the references in a resource, without changing the original value."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.definitions import types
from consilium.ingest.validation.references import ABOUT

_CONTAINERS: Final = (dict, list)


class FoundLink(NamedTuple):
    """A reference and its path.

    `text` is the literal reference. For a logical reference to the patient, it is `?system|value`. `is_subject`
    means that the element says whom the resource is about. `is_url` marks an attachment's URL.
    """

    text: str
    path: str
    is_subject: bool = False
    is_url: bool = False


def links_in(resource: Mapping[str, Any]) -> list[FoundLink]:
    """Return the references of a valid resource, including those of its contained resources."""
    links: list[FoundLink] = []
    rewritten(resource, links.append)
    return links


def rewritten(resource: Mapping[str, Any], replacement: Callable[[FoundLink], str | None]) -> Any:
    """Return a resource with each reference replaced, or the same object if `replacement` changes none."""
    return _walk(resource, str(resource.get("resourceType")), replacement, is_subject=False)


def _walk(
    element: Any, path: str, replacement: Callable[[FoundLink], str | None], *, is_subject: bool
) -> Any:
    if isinstance(element, list):
        items = [
            _walk(item, f"{path}[{index}]", replacement, is_subject=is_subject)
            for index, item in enumerate(element)
        ]
        return (
            items
            if any(new_item is not old_item for new_item, old_item in zip(items, element, strict=True))
            else element
        )
    if element.get("resourceType") == "Bundle":  # Its references resolve inside it.
        return element
    changed_members = {}
    for name, part in element.items():
        if isinstance(part, _CONTAINERS) and name != "meta" and _has_objects(part):
            new_part = _walk(part, f"{path}.{name}", replacement, is_subject=_is_subject(element, name))
            if new_part is not part:
                changed_members[name] = new_part
    link = _link(element, path, is_subject=is_subject)
    if link is not None and (text := replacement(link)) not in (None, link.text):
        changed_members["url" if link.is_url else "reference"] = text
    return {**element, **changed_members} if changed_members else element


def _has_objects(part: dict[str, Any] | list[Any]) -> bool:
    return isinstance(part, dict) or all(isinstance(item, dict) for item in part)


def _is_subject(parent: Mapping[str, Any], name: str) -> bool:
    definition = types().get(str(parent.get("resourceType"))) if name in ABOUT else None
    element = None if definition is None else definition.members.get(name)
    return element is not None and "Patient" in (element.targets or {"Patient"})


def _link(element: Mapping[str, Any], path: str, *, is_subject: bool) -> FoundLink | None:
    reference, identifier, url = element.get("reference"), element.get("identifier"), element.get("url")
    if isinstance(reference, str):
        return None if reference.startswith("#") else FoundLink(reference, path, is_subject)
    is_patient = is_subject and str(element.get("type", "Patient")).endswith("Patient")
    if is_patient and isinstance(identifier, dict) and "value" in identifier:
        return FoundLink(f"?{identifier.get('system', '')}|{identifier['value']}", path, is_subject=True)
    if (
        isinstance(url, str)
        and (url.startswith(("urn:uuid:", "urn:oid:", "Binary/")) or ("://" in url and "/Binary/" in url))
        and "xtension[" not in path
    ):
        return FoundLink(url, path, is_url=True)
    return None
