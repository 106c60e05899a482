"""Parse a FHIR R4 file, index its resources and resolve the references between them.

The file is JSON or XML, and holds a Bundle, Parameters, one resource, a list or NDJSON. An extracted resource keeps
all its elements and includes everything that it references.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from consilium.formats.fhir.strict_json import read_json
from consilium.formats.fhir.values import objects, parts
from consilium.formats.fhir.xml import json_of
from consilium.formats.input_limits import DEPTH_MAX, XML_DEPTH_MAX
from consilium.ledger.errors import Refusal, Refused
from consilium.runtime.encodings import as_utf8

DOCUMENT_BYTES_MAX: Final = 16 * 1024 * 1024
VALUES_MAX: Final = 1_000_000

_XML_ENCODING: Final = re.compile(rb"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")
_VERSION: Final = re.compile(r"/_history/[^/]*\Z")
_json: Final = msgspec.json.Encoder(decimal_format="number")


@dataclass(frozen=True, slots=True, eq=False)
class LocatedResource:
    """A resource and its path in the file, such as `entry[2].resource`.

    `container` is set for a contained resource.
    """

    value: dict[str, Any] = field(repr=False)
    place: str
    full_url: str | None = None
    container: dict[str, Any] | None = field(default=None, repr=False)

    @property
    def kind(self) -> str:
        """The resource type, such as `MedicationRequest`."""
        return str(self.value["resourceType"])

    @property
    def id(self) -> str:
        """The resource id, or an empty string."""
        return str(self.value.get("id") or "")


Found = LocatedResource  # Earlier releases use this name.


class Document:
    """The resources of one FHIR file."""

    def __init__(self, raw: bytes, refusal: Refusal) -> None:
        """Parse a file.

        Args:
            raw: The file's contents.
            refusal: Builds the exception to raise if the file is unusable.

        Raises:
            Refused: `bundle.*` if the file is not valid JSON or XML.
        """
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise refusal(f"the file has {len(raw)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
        self.raw = raw
        self.refusal = refusal
        self._resources_by_type: dict[str, list[LocatedResource]] = {}
        self._resources_by_name: dict[str, LocatedResource] = {}
        self._contained_by_id: dict[tuple[int, str], LocatedResource] = {}
        self.found = list(_find_resources(_parse_file(raw, refusal), ""))
        if not self.found:
            raise refusal("the file contains no FHIR resource: resourceType is missing")
        for resource in self.found:
            if resource.container is not None:
                self._contained_by_id.setdefault((id(resource.container), resource.id), resource)
                continue
            for name in (
                resource.full_url,
                f"{resource.kind}/{resource.id}" if resource.id else None,
                resource.id,
            ):
                if name:
                    self._resources_by_name.setdefault(name, resource)

    def of(self, kind: str) -> list[LocatedResource]:
        """Return the distinct resources of a type, in file order."""
        if kind not in self._resources_by_type:
            resources = [resource for resource in self.found if resource.kind == kind]
            if len(resources) > 1:
                resources_by_json = {encoded(resource.value): resource for resource in reversed(resources)}
                resources = list(reversed(resources_by_json.values()))
            self._resources_by_type[kind] = resources
        return self._resources_by_type[kind]

    def require(self, *kinds: str) -> list[LocatedResource]:
        """Return the resources of the given types. If there are none, raise an error that lists the types present."""
        resources = [resource for kind in kinds for resource in self.of(kind)]
        if not resources:
            present_types = ", ".join(sorted({resource.kind for resource in self.found}))
            raise self.refusal(f"the file contains no {' or '.join(kinds)}, only {present_types[:200]}")
        return resources

    def follow(self, reference: Any, source: LocatedResource) -> LocatedResource | None:
        """Resolve a Reference in `source`. Return None if its target is not in the file."""
        reference_text = reference.get("reference") if isinstance(reference, dict) else None
        if not isinstance(reference_text, str) or not reference_text:
            return None
        if reference_text.startswith("#"):
            return self._contained_by_id.get((id(source.container or source.value), reference_text[1:]))
        reference_text = _VERSION.sub("", reference_text)
        return self._resources_by_name.get(reference_text) or self._resources_by_name.get(
            "/".join(reference_text.split("/")[-2:])
        )

    def reached(self, wanted: LocatedResource, without: Collection[str]) -> list[LocatedResource]:
        """Return the resources that `wanted` references, directly or indirectly, skipping the types in `without`."""
        reached_resources: dict[int, LocatedResource] = {}
        unvisited = [wanted]
        while unvisited:
            source = unvisited.pop()
            for reference in _references(source.value):
                target = self.follow(reference, source)
                if (
                    target is None
                    or target.kind in without
                    or target is wanted
                    or id(target) in reached_resources
                ):
                    continue
                if target.container is not None and target.container is not wanted.container:
                    continue  # Its container already includes it.
                reached_resources[id(target)] = target
                unvisited.append(target)
        return list(reached_resources.values())

    def excerpt(self, wanted: LocatedResource, around: Collection[LocatedResource]) -> bytes:
        """Return a JSON Bundle with the resource `wanted` and the resources `around` that it references. The method
        `reached` finds those resources.
        """
        resource = dict(wanted.value)
        contained_resources = [related.value for related in around if related.container is not None]
        if contained_resources:
            resource["contained"] = contained_resources
        entries = [_entry(wanted.full_url, resource)]
        entries += [
            _entry(related.full_url, related.value) for related in around if related.container is None
        ]
        return _json.encode({"resourceType": "Bundle", "type": "collection", "entry": entries})


def encoded(value: Any) -> bytes:
    """Encode a value as JSON, preserving the digits of decimals."""
    return _json.encode(value)


def _entry(full_url: str | None, resource: dict[str, Any]) -> dict[str, Any]:
    return {"resource": resource} if full_url is None else {"fullUrl": full_url, "resource": resource}


def _parse_file(raw: bytes, refusal: Refusal) -> Any:
    text = as_utf8(raw)
    if text.lstrip()[:1] == b"<":
        encoding_match = _XML_ENCODING.match(text.lstrip())
        if (
            encoding_match is not None
            and text is raw
            and encoding_match[1].lower() not in (b"utf-8", b"us-ascii")
        ):
            try:
                text = raw.decode(encoding_match[1].decode()).encode()
            except LookupError, UnicodeError:
                raise refusal(
                    f"the file declares the encoding {encoding_match[1].decode()}, but cannot be decoded with it"
                ) from None
        text = json_of(text.lstrip(), VALUES_MAX, XML_DEPTH_MAX)
    try:
        return read_json(text, DEPTH_MAX, VALUES_MAX)
    except Refused as error:
        lines = [line for line in text.splitlines() if line.strip()]
        if error.code != "bundle.not_json" or len(lines) < 2 or not lines[0].rstrip().endswith(b"}"):
            raise
        return [read_json(line, DEPTH_MAX, VALUES_MAX) for line in lines]


def _find_resources(value: Any, path: str, full_url: str | None = None) -> Iterator[LocatedResource]:
    if isinstance(value, list):
        for position, element in enumerate(value):
            yield from _find_resources(element, f"{path}[{position}]")
    elif isinstance(value, dict) and isinstance(value.get("resourceType"), str):
        if value["resourceType"] == "Bundle":
            yield LocatedResource(value, path, full_url)
            for position, entry in enumerate(parts(value.get("entry"))):
                url = entry.get("fullUrl")
                entry_path = f"{_path_prefix(path)}entry[{position}].resource"
                yield from _find_resources(
                    entry.get("resource"), entry_path, url if isinstance(url, str) else None
                )
            return
        if value["resourceType"] == "Parameters":
            yield from _find_in_parameters(value.get("parameter"), f"{_path_prefix(path)}parameter")
            return
        yield LocatedResource(value, path, full_url)
        for position, contained_resource in enumerate(parts(value.get("contained"))):
            if isinstance(contained_resource.get("resourceType"), str):
                yield LocatedResource(
                    contained_resource, f"{_path_prefix(path)}contained[{position}]", None, value
                )


def _find_in_parameters(value: Any, path: str) -> Iterator[LocatedResource]:
    for position, parameter in enumerate(parts(value)):
        parameter_path = f"{path}[{position}]"
        yield from _find_resources(parameter.get("resource"), f"{parameter_path}.resource")
        yield from _find_in_parameters(parameter.get("part"), f"{parameter_path}.part")


def _path_prefix(path: str) -> str:
    return f"{path}." if path else ""


def _references(value: Any) -> Iterator[dict[str, Any]]:
    elements = objects(value, skip=("contained",))
    return (element for element in elements if isinstance(element.get("reference"), str))
