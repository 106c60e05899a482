"""A file of FHIR R4 as one document: which resources are in it, and how they refer to each other.

JSON or XML; a Bundle of any kind, Parameters, one resource, a list, or one resource a line. What is taken out of it
goes with all that it refers to, and with every member that it had.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from consilium.formats.fhir.strict_json import read_json
from consilium.formats.fhir.values import parts
from consilium.formats.fhir.xml import json_of
from consilium.ledger.errors import Refusal, Refused
from consilium.runtime.encodings import as_utf8

DOCUMENT_BYTES_MAX: Final = 16 * 1024 * 1024
DEPTH_MAX: Final = 64
VALUES_MAX: Final = 1_000_000

_DECLARED: Final = re.compile(rb"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")
_VERSION: Final = re.compile(r"/_history/[^/]*\Z")
_json: Final = msgspec.json.Encoder(decimal_format="number")


@dataclass(frozen=True, slots=True, eq=False)
class Found:
    """A resource, and where it stands: `entry[2].resource`. `container` holds it, where another resource does."""

    value: dict[str, Any] = field(repr=False)
    place: str
    full_url: str | None = None
    container: dict[str, Any] | None = field(default=None, repr=False)

    @property
    def kind(self) -> str:
        """Its type, such as `MedicationRequest`."""
        return str(self.value["resourceType"])

    @property
    def id(self) -> str:
        """Its id, or nothing."""
        return str(self.value.get("id") or "")


class Document:
    """What is in a file."""

    def __init__(self, raw: bytes, refusal: Refusal) -> None:
        """`refusal` is what the reader says of a file that it cannot use. Raises that, or Refused `bundle.*` where it
        is no sound JSON or XML."""
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise refusal(f"{len(raw)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
        self.raw = raw
        self.refusal = refusal
        self._of: dict[str, list[Found]] = {}
        self._named: dict[str, Found] = {}
        self._contained: dict[tuple[int, str], Found] = {}
        self.found = list(_found(_value(raw, refusal), ""))
        if not self.found:
            raise refusal("it has no resource: no member resourceType")
        for one in self.found:
            if one.container is not None:
                self._contained.setdefault((id(one.container), one.id), one)
                continue
            for name in (one.full_url, f"{one.kind}/{one.id}" if one.id else None, one.id):
                if name:
                    self._named.setdefault(name, one)

    def of(self, kind: str) -> list[Found]:
        """All resources of a type, each once, in their order."""
        if kind not in self._of:
            found = [one for one in self.found if one.kind == kind]
            if len(found) > 1:
                same = {encoded(one.value): one for one in reversed(found)}
                found = list(reversed(same.values()))
            self._of[kind] = found
        return self._of[kind]

    def require(self, *kinds: str) -> list[Found]:
        """All resources of some types; where there are none, the document's refusal says what is there."""
        found = [one for kind in kinds for one in self.of(kind)]
        if not found:
            others = ", ".join(sorted({one.kind for one in self.found}))
            raise self.refusal(f"it has no {' or '.join(kinds)}, but {others[:200]}")
        return found

    def follow(self, reference: Any, source: Found) -> Found | None:
        """The resource that a Reference in `source` means, if it is here."""
        name = reference.get("reference") if isinstance(reference, dict) else None
        if not isinstance(name, str) or not name:
            return None
        if name.startswith("#"):
            return self._contained.get((id(source.container or source.value), name[1:]))
        name = _VERSION.sub("", name)
        return self._named.get(name) or self._named.get("/".join(name.split("/")[-2:]))

    def reached(self, wanted: Found, without: Collection[str]) -> list[Found]:
        """All that a resource refers to, and what that refers to; nothing of the types `without`."""
        reached: dict[int, Found] = {}
        waiting = [wanted]
        while waiting:
            source = waiting.pop()
            for reference in _references(source.value):
                target = self.follow(reference, source)
                if target is None or target.kind in without or target is wanted or id(target) in reached:
                    continue
                if target.container is not None and target.container is not wanted.container:
                    continue  # it goes along inside its container
                reached[id(target)] = target
                waiting.append(target)
        return list(reached.values())

    def excerpt(self, wanted: Found, around: Collection[Found]) -> bytes:
        """A Bundle of a resource and of what it `reached`."""
        resource = dict(wanted.value)
        contained = [one.value for one in around if one.container is not None]
        if contained:
            resource["contained"] = contained
        entries = [_entry(wanted.full_url, resource)]
        entries += [_entry(one.full_url, one.value) for one in around if one.container is None]
        return _json.encode({"resourceType": "Bundle", "type": "collection", "entry": entries})


def encoded(value: Any) -> bytes:
    """As JSON; numbers keep their digits."""
    return _json.encode(value)


def _entry(full_url: str | None, resource: dict[str, Any]) -> dict[str, Any]:
    return {"resource": resource} if full_url is None else {"fullUrl": full_url, "resource": resource}


def _value(raw: bytes, refusal: Refusal) -> Any:
    text = as_utf8(raw)
    if text.lstrip()[:1] == b"<":
        declared = _DECLARED.match(text.lstrip())
        if declared is not None and text is raw and declared[1].lower() not in (b"utf-8", b"us-ascii"):
            try:
                text = raw.decode(declared[1].decode()).encode()
            except (LookupError, UnicodeError):
                raise refusal(f"it says that it is {declared[1].decode()}, and is not") from None
        text = json_of(text.lstrip(), VALUES_MAX, 2 * DEPTH_MAX)
    try:
        return read_json(text, DEPTH_MAX, VALUES_MAX)
    except Refused as refused:
        lines = [line for line in text.splitlines() if line.strip()]
        if refused.code != "bundle.not_json" or len(lines) < 2 or not lines[0].rstrip().endswith(b"}"):
            raise
        return [read_json(line, DEPTH_MAX, VALUES_MAX) for line in lines]


def _found(value: Any, place: str, full_url: str | None = None) -> Iterator[Found]:
    if isinstance(value, list):
        for position, one in enumerate(value):
            yield from _found(one, f"{place}[{position}]")
    elif isinstance(value, dict) and isinstance(value.get("resourceType"), str):
        if value["resourceType"] == "Bundle":
            yield Found(value, place, full_url)
            for position, entry in enumerate(parts(value.get("entry"))):
                url = entry.get("fullUrl")
                inner = f"{_dotted(place)}entry[{position}].resource"
                yield from _found(entry.get("resource"), inner, url if isinstance(url, str) else None)
            return
        if value["resourceType"] == "Parameters":
            yield from _parameters(value.get("parameter"), f"{_dotted(place)}parameter")
            return
        yield Found(value, place, full_url)
        for position, one in enumerate(parts(value.get("contained"))):
            if isinstance(one.get("resourceType"), str):
                yield Found(one, f"{_dotted(place)}contained[{position}]", None, value)


def _parameters(value: Any, place: str) -> Iterator[Found]:
    for position, one in enumerate(parts(value)):
        here = f"{place}[{position}]"
        yield from _found(one.get("resource"), f"{here}.resource")
        yield from _parameters(one.get("part"), f"{here}.part")


def _dotted(place: str) -> str:
    return f"{place}." if place else ""


def _references(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, list):
        for one in value:
            yield from _references(one)
    elif isinstance(value, dict):
        if isinstance(value.get("reference"), str):
            yield value
        for name, one in value.items():
            if name != "contained":
                yield from _references(one)
