"""Elements of resources that any program may have written: what has another form than R4 gives it says nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

Resource = Mapping[str, Any]


def parts(value: Any) -> Sequence[Resource]:
    """The elements of a list, or one by itself, as far as they have members."""
    found = value if isinstance(value, list) else [value]
    return [one for one in found if isinstance(one, Mapping)]


def text(value: Any) -> str:
    """A text, or none."""
    return value if isinstance(value, str) else ""


def codes(value: Any) -> set[tuple[str, str]]:
    """System and code of each coding of concepts."""
    return {
        (text(coding.get("system")), text(coding.get("code")))
        for concept in parts(value)
        for coding in parts(concept.get("coding"))
    }


def code(value: Any) -> set[str]:
    """The codes of a status, which is a code or a concept."""
    return {value} if isinstance(value, str) else {one for _, one in codes(value)}


def references(resource: Resource) -> Iterator[tuple[str, str]]:
    """Type and id of each resource of the chart to which this one refers."""
    waiting: list[Any] = [resource]
    while waiting:
        one = waiting.pop()
        if isinstance(one, Mapping):
            resource_type, slash, identifier = text(one.get("reference")).partition("/")
            if slash:
                yield resource_type, identifier
            waiting += one.values()
        elif isinstance(one, list):
            waiting += one
