"""Validate a FHIR R4 transaction Bundle and return its entries with their original bytes.

The stages are size, UTF-8, depth, JSON, transaction rules, resources, single patient and references. Each reports
all its problems, and a failure stops the later stages.

Apart from `read_bundle_file`, the functions are pure and their results can be pickled. They are CPU-heavy (1,145
entries take nearly a second), so run them off the event loop.

Sources: FHIR R4 bundle.html, http.html#transaction, json.html.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.strict_json import original_resources, read_json
from consilium.ingest.validation.conditions import Condition, condition_of
from consilium.ingest.validation.patient_identifiers import (
    PatientKey as PatientKey,
    document_key,
    released_key,
    says_who,
)
from consilium.ingest.validation.problems import Problem, refuse, shown
from consilium.ingest.validation.references import Node, reference_problems
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.structure import FoundReference, check_element, check_resource
from consilium.ledger.errors import Refused

BUNDLE_BYTES_MAX: Final = 64 * 1024 * 1024
BUNDLE_ENTRIES_MAX: Final = 20_000
BUNDLE_VALUES_MAX: Final = 4_000_000
JSON_DEPTH_MAX: Final = 64
RESOURCE_BYTES_MAX: Final = 16 * 1024 * 1024
BEGINNING_BYTES: Final = 64

_NO_RECORDS: Final = frozenset({"Bundle", "Parameters"})
"""These types can hold other patients' resources, so they cannot be stored as one record."""
_REST_URL: Final = re.compile(r"https?://.+/(?P<type>[A-Z][A-Za-z]+)/(?P<id>[A-Za-z0-9.-]{1,64})")


@dataclass(frozen=True, slots=True)
class BundleLimits:
    """The limits for one bundle. Exceeding one raises `bundle.oversized` or `bundle.too_deep`."""

    bytes_max: int = BUNDLE_BYTES_MAX
    entries_max: int = BUNDLE_ENTRIES_MAX
    values_max: int = BUNDLE_VALUES_MAX
    depth_max: int = JSON_DEPTH_MAX
    resource_bytes_max: int = RESOURCE_BYTES_MAX


LIMITS: Final = BundleLimits()


@dataclass(frozen=True, slots=True)
class Entry:
    """One resource of a bundle: its original bytes (`raw`), their position (`span`), and an optional ledger id
    (`record`). `classes` are the sensitive categories that it had in another network.
    """

    index: int
    full_url: str | None
    resource_type: str
    resource_id: str | None
    span: tuple[int, int]
    raw: bytes = field(repr=False)
    condition: Condition | None = None
    record: bytes | None = None
    version: SourceVersion | None = None
    classes: tuple[int, ...] = ()

    def __reduce__(self) -> tuple[type[Entry], tuple[Any, ...]]:
        # The default methods of a dataclass with slots look up its fields again for every instance.
        return Entry, _entry_values(self)


_entry_values: Final = attrgetter(*(one.name for one in fields(Entry)))


@dataclass(frozen=True, slots=True)
class Bundle:
    """One patient's validated records. `beside` holds the Patient if it is not among the entries."""

    entries: tuple[Entry, ...]
    patient_index: int
    patient_key: PatientKey
    raw_bytes: int
    beside: Entry | None = None

    @property
    def patient(self) -> Entry:
        """The Patient's entry."""
        return self.beside or self.entries[self.patient_index]


def read_bundle_file(path: str | os.PathLike[str], limits: BundleLimits = LIMITS) -> bytes:
    """Read a bundle file, checking its size first.

    Raises:
        Refused: `bundle.unreadable`, `bundle.oversized` or `bundle.empty`.
    """
    name = os.fspath(path)
    try:
        status = os.stat(name)
        if not stat.S_ISREG(status.st_mode):
            raise Refused("bundle.unreadable", f"{name} is not a regular file")
        if status.st_size > limits.bytes_max:
            raise _oversized(name, status.st_size, limits.bytes_max)
        with Path(name).open("rb") as file:
            raw = file.read(limits.bytes_max + 1)
    except OSError as error:
        raise Refused("bundle.unreadable", f"{name}: {error.strerror}") from None
    except ValueError:
        raise Refused("bundle.unreadable", "the path holds a NUL character") from None
    if len(raw) > limits.bytes_max:
        raise _oversized(name, len(raw), limits.bytes_max)
    if not raw:
        raise Refused("bundle.empty", f"{name} has 0 bytes")
    return raw


def _oversized(what: str, size: int, limit: int) -> Refused:
    return Refused("bundle.oversized", f"{what} has {size} bytes; the limit is {limit}")


def parse_bundle(raw: bytes, limits: BundleLimits = LIMITS) -> Bundle:
    """Validate a FHIR R4 transaction Bundle and return its entries.

    Raises:
        Refused: `bundle.*`. Problems inside the bundle raise `BundleRefused`, which lists each entry, path and
            reason.
    """
    if len(raw) > limits.bytes_max:
        raise _oversized("the bundle", len(raw), limits.bytes_max)
    items = _envelope(read_json(raw, limits.depth_max, limits.values_max), limits)
    entries, problems = _entries(raw, items, limits)
    if problems:
        raise refuse(problems)
    nodes, problems = _resources(entries, items)
    if problems:
        raise refuse(problems)
    patient = _one_patient(nodes)
    problems = reference_problems(nodes, patient)
    if problems:
        raise refuse(problems)
    key = patient_key(patient.resource, patient.full_url, hashlib.sha256(raw).digest())
    return Bundle(tuple(entries), patient.index, key, len(raw))


def patient_key(patient: Mapping[str, Any], full_url: str | None, document: bytes) -> PatientKey:
    """Return a valid Patient's key, which is the same in every bundle with the same medical record number.

    Without such a number, the key derives from `document`, the bundle's SHA-256, so two bundles never match by
    accident.
    """
    said = says_who(patient, full_url)
    released = released_key(patient, full_url)
    if released in said.keys:
        return released
    return said.keys[0] if said.keys else document_key(document)


def _envelope(value: Any, limits: BundleLimits) -> list[dict[str, Any]]:
    """Validate a transaction Bundle's own elements, and return its entries."""
    if not isinstance(value, dict):
        raise Refused("bundle.not_bundle", "the document is not a JSON object")
    kind = value.get("resourceType")
    if kind != "Bundle":
        said = f"its resourceType is {shown(kind)}" if kind is not None else "it has no resourceType"
        raise Refused("bundle.not_bundle", said)
    if "type" in value and value["type"] != "transaction":
        raise Refused("bundle.not_transaction", f"its type is {shown(value['type'])}")
    items: Any = value.get("entry", [])
    if items == [] and value.get("type") == "transaction":
        raise Refused("bundle.empty", "the bundle has no entries")
    if isinstance(items, list):
        if len(items) > limits.entries_max:
            detail = f"the bundle has {len(items)} entries; the limit is {limits.entries_max}"
            raise Refused("bundle.oversized", detail)
        bare = [_without_resource(item) for item in items]
        faults = check_element({**value, "entry": bare} if "entry" in value else value, "Bundle").faults
    else:
        faults = [("Bundle.entry", "is not a list")]
    if faults:
        raise refuse([Problem("bundle.malformed", path, reason) for path, reason in faults])
    if "total" in value:
        raise refuse([Problem("bundle.malformed", "Bundle.total", "is not allowed in a transaction (bdl-1)")])
    checked: list[dict[str, Any]] = items
    return checked


def _without_resource(item: Any) -> Any:
    if not isinstance(item, dict):
        return item
    # Never return an empty object. A missing request is reported later with a clearer message.
    return {name: part for name, part in item.items() if name != "resource"} or {"id": "bare"}


def _entries(
    raw: bytes, items: Sequence[Mapping[str, Any]], limits: BundleLimits
) -> tuple[list[Entry], list[Problem]]:
    entries: list[Entry] = []
    problems: list[Problem] = []
    seen: dict[str, int] = {}
    end = 0
    for index, (item, original) in enumerate(zip(items, original_resources(raw), strict=True)):
        full_url = item.get("fullUrl")
        reason = _entry_fault(item, seen)
        if reason is not None:
            problems.append(Problem("bundle.malformed", "", reason, index, full_url))
        elif len(original) > limits.resource_bytes_max:
            size = f"the resource has {len(original)} bytes; the limit is {limits.resource_bytes_max}"
            problems.append(Problem("bundle.oversized", "", size, index, full_url))
        else:
            start = _place(original, raw, end)
            end = start + len(original)
            kind, resource_id = item["resource"]["resourceType"], item["resource"].get("id")
            condition = condition_of(item["request"])
            entries.append(Entry(index, full_url, kind, resource_id, (start, end), original, condition))
        if full_url is not None:
            seen.setdefault(full_url, index)
    return entries, problems


def _place(original: bytes, raw: bytes, after: int) -> int:
    """Return a resource's offset in `raw`, searching from `after`.

    The first match is correct, because quotes inside strings are escaped. Searching for a prefix first is much
    faster.
    """
    start = raw.index(original[:BEGINNING_BYTES], after)
    return start if raw.startswith(original, start) else raw.index(original, start)


def _entry_fault(item: Mapping[str, Any], seen: Mapping[str, int]) -> str | None:
    """Return the transaction rule that an entry breaks, or None. `seen` maps earlier fullUrls to their indexes."""
    request, resource, full_url = item.get("request"), item.get("resource"), item.get("fullUrl")
    if request is None:
        return "has no request, which every entry of a transaction needs (bdl-3)"
    if "response" in item or "search" in item:
        return "has a response or search, which a transaction does not have (bdl-2, bdl-4)"
    method, url = request.get("method"), request.get("url")
    if method not in ("POST", "PUT"):
        return f"asks for {shown(method)}: the importer supports only POST and PUT"
    if not isinstance(resource, dict):
        return "has no resource to record"
    try:
        condition_of(request)
    except ValueError as error:
        return str(error)
    kind = resource.get("resourceType")
    if not isinstance(kind, str) or kind not in resource_types():
        said = "it has no resourceType" if kind is None else f"{shown(kind)} is not a resource of FHIR R4"
        return f"resource.resourceType: {said}"
    if kind in _NO_RECORDS:
        return f"holds a {kind}, which has resources inside: import these as entries of the bundle"
    if not isinstance(resource.get("id", ""), str):
        return f"{kind}.id: is not a JSON string"
    if full_url is not None and full_url in seen:
        return f"has the fullUrl of entry[{seen[full_url]}] again (bdl-7)"
    return _url_fault(method, str(url), kind, resource.get("id"), full_url)


def _url_fault(method: str, url: str, kind: str, resource_id: str | None, full_url: str | None) -> str | None:
    if method == "POST" and url != kind:
        return f"request.url: a POST of this resource goes to {kind!r}, not to {shown(url)}"
    if method == "PUT" and not url.startswith(f"{kind}?"):
        if not url.startswith(f"{kind}/"):
            return f"request.url: a PUT of this resource goes to '{kind}/[id]', not to {shown(url)}"
        if resource_id != url.removeprefix(f"{kind}/"):
            return f"request.url: {shown(url)} is not the resource's own id"
    if full_url is None:
        return None
    if "/_history/" in full_url:
        return "fullUrl: names a version (bdl-8)"
    rest = _REST_URL.fullmatch(full_url)
    disagrees = rest is not None and (rest["type"] != kind or resource_id not in (None, rest["id"]))
    return "fullUrl: disagrees with the resource's type or id" if disagrees else None


def _resources(
    entries: Sequence[Entry], items: Sequence[Mapping[str, Any]]
) -> tuple[list[Node], list[Problem]]:
    nodes: list[Node] = []
    problems: list[Problem] = []
    for entry in entries:
        resource = items[entry.index]["resource"]
        findings = check_resource(resource)
        for path, reason in findings.faults:
            problems.append(Problem("bundle.invalid_resource", path, reason, entry.index, entry.full_url))
        references: Sequence[FoundReference] = findings.references
        nodes.append(Node(entry.index, entry.full_url, resource, references))
    return nodes, problems


def _one_patient(nodes: Sequence[Node]) -> Node:
    patients = [node for node in nodes if node.resource["resourceType"] == "Patient"]
    if not patients:
        raise Refused("bundle.no_patient", f"none of the {len(nodes)} entries is a Patient")
    if len(patients) > 1:
        first = patients[0].index
        raise refuse(
            [
                Problem(
                    "bundle.several_patients",
                    "Patient",
                    f"is a second patient in addition to entry[{first}]",
                    node.index,
                    node.full_url,
                )
                for node in patients[1:]
            ]
        )
    return patients[0]
