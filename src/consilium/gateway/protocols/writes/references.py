"""Find and rewrite the references in a resource, without changing the original value."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.definitions import types
from consilium.ingest.validation.references import ABOUT

_CONTAINERS: Final = (dict, list)
_Keys = tuple[str | int, ...]


class FoundLink(NamedTuple):
    """A reference and its location. `keys` has the resource type, and then the keys that lead to the element.

    `text` is the literal reference. For a logical reference to the patient, it is `?system|value`. `is_subject`
    means that the element says whom the resource is about. `is_url` marks an attachment's URL.
    """

    text: str
    keys: _Keys
    is_subject: bool = False
    is_url: bool = False

    @property
    def path(self) -> str:
        """The element's path, such as `Observation.performer[0]`."""
        return _path_of(self.keys)


def links_in(resource: Mapping[str, Any]) -> list[FoundLink]:
    """Return the references of a valid resource, including those of its contained resources."""
    links: list[FoundLink] = []
    _collect(resource, (str(resource.get("resourceType")),), links, is_subject=False)
    return links


def rewritten(
    resource: Mapping[str, Any], links: Sequence[FoundLink], replacements: Mapping[str, str]
) -> Any:
    """Return a resource in which the texts of its `links` are replaced, or the same object if none changes."""
    for link in links:
        if link.text in replacements:
            keys = (*link.keys[1:], "url" if link.is_url else "reference")
            resource = _with_value(resource, keys, replacements[link.text])
    return resource


def _with_value(container: Any, keys: _Keys, value: str) -> Any:
    copy = container.copy()
    copy[keys[0]] = _with_value(container[keys[0]], keys[1:], value) if len(keys) > 1 else value
    return copy


def _collect(element: Mapping[str, Any], keys: _Keys, links: list[FoundLink], *, is_subject: bool) -> None:
    if element.get("resourceType") == "Bundle":  # Its references resolve inside it.
        return
    for name, part in element.items():
        if type(part) is not str and isinstance(part, _CONTAINERS) and name != "meta":
            is_about = name in ABOUT and _is_subject(element, name)
            if isinstance(part, dict):
                _collect(part, (*keys, name), links, is_subject=is_about)
            elif len(part) == 1 and isinstance(part[0], dict):
                _collect(part[0], (*keys, name, 0), links, is_subject=is_about)
            elif all(isinstance(item, dict) for item in part):
                for index, item in enumerate(part):
                    _collect(item, (*keys, name, index), links, is_subject=is_about)
    may_be_link = is_subject or "reference" in element or "url" in element
    if may_be_link and (link := _link(element, keys, is_subject=is_subject)) is not None:
        links.append(link)


def _path_of(keys: _Keys) -> str:
    return "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys)[1:]


def _is_subject(parent: Mapping[str, Any], name: str) -> bool:
    definition = types().get(str(parent.get("resourceType")))
    element = None if definition is None else definition.members.get(name)
    return element is not None and "Patient" in (element.targets or {"Patient"})


def _link(element: Mapping[str, Any], keys: _Keys, *, is_subject: bool) -> FoundLink | None:
    reference, identifier, url = element.get("reference"), element.get("identifier"), element.get("url")
    if isinstance(reference, str):
        return None if reference.startswith("#") else FoundLink(reference, keys, is_subject)
    is_patient = is_subject and str(element.get("type", "Patient")).endswith("Patient")
    if is_patient and isinstance(identifier, dict) and "value" in identifier:
        return FoundLink(f"?{identifier.get('system', '')}|{identifier['value']}", keys, is_subject=True)
    if (
        isinstance(url, str)
        and (url.startswith(("urn:uuid:", "urn:oid:", "Binary/")) or ("://" in url and "/Binary/" in url))
        and "xtension[" not in _path_of(keys)
    ):
        return FoundLink(url, keys, is_url=True)
    return None
