"""Read elements of FHIR JSON leniently: a value of the wrong type counts as absent.

Use `elements.Member` instead if a malformed element must be refused.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

Resource = Mapping[str, Any]


def parts(value: Any) -> list[dict[str, Any]]:
    """Return the objects in a list. Some systems write a single object without its list."""
    if isinstance(value, list):
        return [element for element in value if isinstance(element, dict)]
    return [value] if isinstance(value, dict) else []


def resources(value: Any) -> list[dict[str, Any]]:
    """Return the resources in a Bundle, or the value itself if it is another resource."""
    if not isinstance(value, dict):
        return []
    if value.get("resourceType") != "Bundle":
        return [value]
    return [resource for entry in parts(value.get("entry")) for resource in parts(entry.get("resource"))]


def text(value: Any) -> str:
    """Return a string, or an empty string for any other value."""
    return value if isinstance(value, str) else ""


def codings(concepts: Any) -> list[dict[str, Any]]:
    """Return the codings of a CodeableConcept, or of a list of them."""
    return [coding for concept in parts(concepts) for coding in parts(concept.get("coding"))]


def codes(value: Any) -> set[tuple[str, str]]:
    """Return the system and code of each coding."""
    return {(text(coding.get("system")), text(coding.get("code"))) for coding in codings(value)}


def code(value: Any) -> set[str]:
    """Return the codes of a status, which is either a code or a CodeableConcept."""
    return {value} if isinstance(value, str) else {code_text for _, code_text in codes(value)}


def objects(value: Any, skip: Collection[str] = ()) -> Iterator[dict[str, Any]]:
    """Yield every JSON object in a value in document order, except those inside the elements that `skip` names."""
    unvisited = [value]
    while unvisited:
        if isinstance(element := unvisited.pop(), dict):
            yield element
            children = (
                [child for name, child in element.items() if name not in skip] if skip else element.values()
            )
            unvisited += reversed(children)
        elif isinstance(element, list):
            unvisited += reversed(element)


def references(value: Any) -> Iterator[str]:
    """Yield every literal reference in a value, in document order."""
    return (target for element in objects(value) if isinstance(target := element.get("reference"), str))


def rewritten(value: Any, rewrite: Callable[[Any], Any]) -> Any:
    """Return a copy in which `rewrite` has replaced every object, list and primitive, starting with the innermost."""
    if isinstance(value, dict):
        return rewrite({name: rewritten(child, rewrite) for name, child in value.items()})
    return rewrite([rewritten(child, rewrite) for child in value] if isinstance(value, list) else value)


def named_objects(value: Any, name: str = "") -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield every JSON object in a value, with the name of the element that holds it."""
    if isinstance(value, dict):
        yield name, value
        for child_name, child in value.items():
            yield from named_objects(child, child_name)
    elif isinstance(value, list):
        for child in value:
            yield from named_objects(child, name)


def located_objects(
    value: Any, path: str, name: str = "", skip: Collection[str] = ()
) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield the same objects as `objects`, each after its path and the name of the element that holds it."""
    if isinstance(value, dict):
        yield path, name, value
        for child_name, child in value.items():
            if isinstance(child, dict | list) and child_name not in skip:
                yield from located_objects(child, f"{path}.{child_name}", child_name, skip)
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from located_objects(child, f"{path}[{index}]", name, skip)
