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
from consilium.formats.input_limits import DEPTH_MAX
from consilium.ingest.validation.conditions import Condition, condition_of
from consilium.ingest.validation.patient_identifiers import (
    PatientKey as PatientKey,
    document_key,
    released_key,
    says_who,
)
from consilium.ingest.validation.problems import Problem, refuse, shown
from consilium.ingest.validation.references import Node, reference_problems
from consilium.ingest.validation.reserved_records import RESERVED_REASON, is_reserved
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.structure import FoundReference, check_element, check_resource
from consilium.ledger.errors import Refused

BUNDLE_BYTES_MAX: Final = 64 * 1024 * 1024
BUNDLE_ENTRIES_MAX: Final = 20_000
BUNDLE_VALUES_MAX: Final = 4_000_000
JSON_DEPTH_MAX: Final = DEPTH_MAX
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
    (`record`). `classes` are the sensitive categories that it had in another network. `is_in_report` marks a
    queued resource that its sender submitted together with a Patient and results.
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
    is_in_report: bool = False

    def __reduce__(self) -> tuple[type[Entry], tuple[Any, ...]]:
        # The default methods of a dataclass with slots look up its fields again for every instance.
        return Entry, _entry_values(self)


_entry_values: Final = attrgetter(*(entry_field.name for entry_field in fields(Entry)))


@dataclass(frozen=True, slots=True)
class Bundle:
    """One patient's validated records. `separate_patient` holds the Patient if it is not among the entries."""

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


def _oversized(subject: str, size: int, limit: int) -> Refused:
    return Refused("bundle.oversized", f"{subject} has {size} bytes; the limit is {limit}")


def parse_bundle(raw: bytes, limits: BundleLimits = LIMITS) -> Bundle:
    """Validate a FHIR R4 transaction Bundle and return its entries.

    Raises:
        Refused: `bundle.*`. Problems inside the bundle raise `BundleRefused`, which lists each entry, path and
            reason.
    """
    if len(raw) > limits.bytes_max:
        raise _oversized("the bundle", len(raw), limits.bytes_max)
    json_entries = _envelope(read_json(raw, limits.depth_max, limits.values_max), limits)
    entries, problems = _entries(raw, json_entries, limits)
    if problems:
        raise refuse(problems)
    nodes, problems = _resources(entries, json_entries)
    if problems:
        raise refuse(problems)
    patient = _one_patient(nodes)
    problems = reference_problems(nodes, patient)
    if problems:
        raise refuse(problems)
    key = patient_key(patient.resource, patient.full_url, hashlib.sha256(raw).digest())
    return Bundle(tuple(entries), patient.index, key, len(raw))


def patient_key(patient: Mapping[str, Any], full_url: str | None, document_sha256: bytes) -> PatientKey:
    """Return a valid Patient's key, which is the same in every bundle with the same medical record number.

    Without such a number, the key derives from `document_sha256`, the bundle's SHA-256, so two bundles never match by
    accident.
    """
    identifiers = says_who(patient, full_url)
    legacy_key = released_key(patient, full_url)
    if legacy_key in identifiers.keys:
        return legacy_key
    return identifiers.keys[0] if identifiers.keys else document_key(document_sha256)


def _envelope(document: Any, limits: BundleLimits) -> list[dict[str, Any]]:
    """Validate a transaction Bundle's own elements, and return its entries."""
    if not isinstance(document, dict):
        raise Refused("bundle.not_bundle", "the document is not a JSON object")
    resource_type = document.get("resourceType")
    if resource_type != "Bundle":
        message = (
            f"its resourceType is {shown(resource_type)}"
            if resource_type is not None
            else "it has no resourceType"
        )
        raise Refused("bundle.not_bundle", message)
    if "type" in document and document["type"] != "transaction":
        raise Refused("bundle.not_transaction", f"its type is {shown(document['type'])}")
    entries: Any = document.get("entry", [])
    if entries == [] and document.get("type") == "transaction":
        raise Refused("bundle.empty", "the bundle has no entries")
    if isinstance(entries, list):
        if len(entries) > limits.entries_max:
            detail = f"the bundle has {len(entries)} entries; the limit is {limits.entries_max}"
            raise Refused("bundle.oversized", detail)
        bare_entries = [_without_resource(entry) for entry in entries]
        faults = check_element(
            {**document, "entry": bare_entries} if "entry" in document else document, "Bundle"
        ).faults
    else:
        faults = [("Bundle.entry", "is not a list")]
    if faults:
        raise refuse([Problem("bundle.malformed", path, reason) for path, reason in faults])
    if "total" in document:
        raise refuse([Problem("bundle.malformed", "Bundle.total", "is not allowed in a transaction (bdl-1)")])
    validated_entries: list[dict[str, Any]] = entries
    return validated_entries


def _without_resource(entry: Any) -> Any:
    if not isinstance(entry, dict):
        return entry
    # Never return an empty object. A missing request is reported later with a clearer message.
    return {name: part for name, part in entry.items() if name != "resource"} or {"id": "bare"}


def _entries(
    raw: bytes, json_entries: Sequence[Mapping[str, Any]], limits: BundleLimits
) -> tuple[list[Entry], list[Problem]]:
    entries: list[Entry] = []
    problems: list[Problem] = []
    indexes_by_url: dict[str, int] = {}
    end = 0
    for index, (json_entry, original) in enumerate(zip(json_entries, original_resources(raw), strict=True)):
        full_url = json_entry.get("fullUrl")
        reason = _entry_fault(json_entry, indexes_by_url)
        if reason is not None:
            problems.append(Problem("bundle.malformed", "", reason, index, full_url))
        elif len(original) > limits.resource_bytes_max:
            size_message = f"the resource has {len(original)} bytes; the limit is {limits.resource_bytes_max}"
            problems.append(Problem("bundle.oversized", "", size_message, index, full_url))
        else:
            start = _find_offset(original, raw, end)
            end = start + len(original)
            resource_type, resource_id = (
                json_entry["resource"]["resourceType"],
                json_entry["resource"].get("id"),
            )
            condition = condition_of(json_entry["request"])
            entries.append(
                Entry(index, full_url, resource_type, resource_id, (start, end), original, condition)
            )
        if full_url is not None:
            indexes_by_url.setdefault(full_url, index)
    return entries, problems


def _find_offset(original: bytes, raw: bytes, after: int) -> int:
    """Return a resource's offset in `raw`, searching from `after`.

    The first match is correct, because quotes inside strings are escaped. Searching for a prefix first is much
    faster.
    """
    start = raw.index(original[:BEGINNING_BYTES], after)
    return start if raw.startswith(original, start) else raw.index(original, start)


def _entry_fault(json_entry: Mapping[str, Any], indexes_by_url: Mapping[str, int]) -> str | None:
    """Return the transaction rule that an entry breaks, or None. `indexes_by_url` maps earlier fullUrls to their
    indexes.
    """
    request, resource, full_url = (
        json_entry.get("request"),
        json_entry.get("resource"),
        json_entry.get("fullUrl"),
    )
    if request is None:
        return "has no request, which every entry of a transaction needs (bdl-3)"
    if "response" in json_entry or "search" in json_entry:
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
    resource_type = resource.get("resourceType")
    if not isinstance(resource_type, str) or resource_type not in resource_types():
        reason = (
            "it has no resourceType"
            if resource_type is None
            else f"{shown(resource_type)} is not a resource of FHIR R4"
        )
        return f"resource.resourceType: {reason}"
    if resource_type in _NO_RECORDS:
        return f"holds a {resource_type}, which has resources inside: import these as entries of the bundle"
    if not isinstance(resource.get("id", ""), str):
        return f"{resource_type}.id: is not a JSON string"
    if full_url is not None and full_url in indexes_by_url:
        return f"has the fullUrl of entry[{indexes_by_url[full_url]}] again (bdl-7)"
    return _url_fault(method, str(url), resource_type, resource.get("id"), full_url)


def _url_fault(
    method: str, url: str, resource_type: str, resource_id: str | None, full_url: str | None
) -> str | None:
    if method == "POST" and url != resource_type:
        return f"request.url: a POST of this resource goes to {resource_type!r}, not to {shown(url)}"
    if method == "PUT" and not url.startswith(f"{resource_type}?"):
        if not url.startswith(f"{resource_type}/"):
            return f"request.url: a PUT of this resource goes to '{resource_type}/[id]', not to {shown(url)}"
        if resource_id != url.removeprefix(f"{resource_type}/"):
            return f"request.url: {shown(url)} is not the resource's own id"
    if full_url is None:
        return None
    if "/_history/" in full_url:
        return "fullUrl: names a version (bdl-8)"
    rest_match = _REST_URL.fullmatch(full_url)
    disagrees = rest_match is not None and (
        rest_match["type"] != resource_type or resource_id not in (None, rest_match["id"])
    )
    return "fullUrl: disagrees with the resource's type or id" if disagrees else None


def _resources(
    entries: Sequence[Entry], json_entries: Sequence[Mapping[str, Any]]
) -> tuple[list[Node], list[Problem]]:
    nodes: list[Node] = []
    problems: list[Problem] = []
    for entry in entries:
        resource = json_entries[entry.index]["resource"]
        findings = check_resource(resource)
        reserved_faults = (
            [(f"{entry.resource_type}.extension", RESERVED_REASON)] if is_reserved(resource) else []
        )
        for path, reason in (*findings.faults, *reserved_faults):
            problems.append(Problem("bundle.invalid_resource", path, reason, entry.index, entry.full_url))
        references: Sequence[FoundReference] = findings.references
        nodes.append(Node(entry.index, entry.full_url, resource, references))
    return nodes, problems


def _one_patient(nodes: Sequence[Node]) -> Node:
    patients = [node for node in nodes if node.resource["resourceType"] == "Patient"]
    if not patients:
        raise Refused("bundle.no_patient", f"none of the {len(nodes)} entries is a Patient")
    if len(patients) > 1:
        first_index = patients[0].index
        raise refuse(
            [
                Problem(
                    "bundle.several_patients",
                    "Patient",
                    f"is a second patient in addition to entry[{first_index}]",
                    node.index,
                    node.full_url,
                )
                for node in patients[1:]
            ]
        )
    return patients[0]
