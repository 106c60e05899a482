"""Validate a single resource, and extract its patient and other references.

*Faults* are errors that skip the resource or reject the file. *Remarks* are warnings. `charts.py` checks `urn:`
references later, once the whole document is known.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.fhir_releases import R4B_ONLY, other_release, r4b_findings
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX, RESOURCE_BYTES_MAX
from consilium.ingest.validation.problems import Problem, shown
from consilium.ingest.validation.references import ABOUT
from consilium.ingest.validation.structure import Findings, FoundReference, check_resource
from consilium.ledger.errors import Refused

RESOURCE_VALUES_MAX: Final = 1_000_000

_ABOUT_PATH: Final = re.compile(r"[A-Za-z]+(?:\.contained\[[0-9]+\])?\.[A-Za-z]+")
_CONDITIONAL: Final = re.compile(r"(?P<type>[A-Z][A-Za-z]+)\?(?P<query>.+)")
_ABSOLUTE: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_INSIDE: Final = re.compile(r"\.(?:resource|outcome)\.")
"""Matches paths inside a Bundle that is stored as a record. Those references are not checked."""


class UnresolvedReference(NamedTuple):
    """A `urn:` reference that must resolve within the document, with its path and allowed target types."""

    path: str
    name: str
    targets: frozenset[str]


@dataclass(slots=True)
class ValidatedResource:
    """The result of validating a resource.

    `about` holds its patients, as normalised references or as `?system|value`. `links` holds its other references.
    """

    resource: Resource
    kind: str = ""
    id: str | None = None
    value: Mapping[str, Any] = field(default_factory=dict, repr=False)
    faults: list[Problem] = field(default_factory=list)
    remarks: list[Problem] = field(default_factory=list)
    about: tuple[str, ...] = ()
    links: tuple[str, ...] = ()
    open: tuple[UnresolvedReference, ...] = ()

    def problem(self, code: str, path: str, reason: str) -> Problem:
        """Return a Problem located at this resource."""
        return Problem(code, path, reason, full_url=self.resource.full_url, place=self.resource.place)


def check(resource: Resource) -> ValidatedResource:
    """Validate one resource.

    Raises:
        Refused: `bundle.other_release` if it is from another FHIR release, because the whole document would be
            misread.
    """
    if isinstance(resource.checked, ValidatedResource):
        return resource.checked
    checked = ValidatedResource(resource)
    try:
        value = _value(resource)
    except Refused as refusal:
        # Only NDJSON lines are parsed here, and `place` already has the line number.
        checked.faults.append(checked.problem(refusal.code, "", refusal.detail.removeprefix("line 1 ")))
        return checked
    kind = value.get("resourceType") if isinstance(value, dict) else None
    if not isinstance(value, dict) or not isinstance(kind, str):
        said = (
            "is not a JSON object" if not isinstance(value, dict) else "resourceType: it has no resourceType"
        )
        checked.faults.append(checked.problem("bundle.malformed", "", said))
        return checked
    checked.value, checked.kind = value, kind
    checked.id = value["id"] if isinstance(value.get("id"), str) else None
    found = r4b_findings(value) if kind in R4B_ONLY else check_resource(value)
    if found.faults:
        release = other_release(value, found.faults)
        if release is not None:
            where = f"{resource.place} {found.faults[0][0]}".strip()
            raise Refused("bundle.other_release", f"{where}: this is FHIR {release}")
    if found.faults or found.remarks:
        is_known = kind in resource_types() or kind in R4B_ONLY
        code = "bundle.invalid_resource" if is_known else "bundle.malformed"
        checked.faults += [checked.problem(code, path, reason) for path, reason in found.faults]
        checked.remarks += [checked.problem(code, path, reason) for path, reason in found.remarks]
    _References(checked, found).judge()
    return checked


def _value(resource: Resource) -> Any:
    if len(resource.raw) > RESOURCE_BYTES_MAX:
        told = f"the resource has {len(resource.raw)} bytes; the limit is {RESOURCE_BYTES_MAX}"
        raise Refused("bundle.oversized", told)
    if resource.value is not None:
        return resource.value
    return read_json(resource.raw, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX)


class _References:
    """Validates a resource's references and sorts them into patients, links and `urn:` references."""

    def __init__(self, checked: ValidatedResource, found: Findings) -> None:
        self._checked = checked
        self._found = found
        self._about: dict[str, None] = {}
        self._links: dict[str, None] = {}
        self._open: list[UnresolvedReference] = []
        held = checked.value.get("contained")
        self._contained: dict[str, Mapping[str, Any]] = {
            str(one["id"]): one
            for one in (held if isinstance(held, list) else [])
            if isinstance(one, dict) and "id" in one
        }

    def judge(self) -> None:
        for found in self._found.references:
            if not _INSIDE.search(found.path):
                self._one(found)
        self._checked.about = tuple(self._about)
        self._checked.links = tuple(self._links)
        self._checked.open = tuple(self._open)

    def _one(self, found: FoundReference) -> None:
        is_about = found.member in ABOUT and _ABOUT_PATH.fullmatch(found.path) is not None
        said = found.value.get("type")
        said_type = said.rpartition("/")[2] if isinstance(said, str) else None
        literal = found.value.get("reference")
        if not isinstance(literal, str):
            if is_about and said_type in (None, "Patient") and "Patient" in (found.targets or {"Patient"}):
                self._about.update(dict.fromkeys(_identified(found.value.get("identifier"))))
            return
        if literal.startswith("#"):
            self._inside(found, literal[1:], is_about)
            return
        conditional = _CONDITIONAL.fullmatch(literal)
        if conditional is not None:
            if is_about and conditional["type"] == "Patient":
                wanted = [value for name, value in parse_qsl(conditional["query"]) if name == "identifier"]
                self._about.update(dict.fromkeys(f"?{one}" for one in wanted))
            self._allowed(found, conditional["type"])
            return
        name = reference_names.normalise_reference(literal)
        if reference_names.is_urn(name):
            self._open.append(UnresolvedReference(found.path, name, found.targets))
            (self._about if is_about else self._links)[name] = None
            return
        relative = reference_names.tail(name)
        if relative is None:
            if not _ABSOLUTE.match(name):
                told = f"{shown(literal)} is not a reference: expected a URL, Type/id or #id"
                self._checked.remarks.append(self._problem("bundle.invalid_resource", found.path, told))
            self._links[name] = None
            return
        kind = reference_names.type_of(relative) or ""
        self._allowed(found, kind)
        if said_type in resource_types() and said_type != kind:
            told = f"says type {said_type}, but refers to {kind}"
            self._checked.faults.append(self._problem("bundle.invalid_resource", found.path, told))
        if is_about and kind == "Patient":
            self._about[name] = None
        else:
            self._links.update(dict.fromkeys((name, relative)))

    def _inside(self, found: FoundReference, fragment: str, is_about: bool) -> None:
        """Check a reference to a contained resource. `#` alone means the container."""
        if not fragment:
            return
        held = self._contained.get(fragment)
        if held is None:
            told = f"#{fragment:.60} is not the id of any contained resource"
            self._checked.faults.append(self._problem("bundle.dangling_reference", found.path, told))
            return
        kind = str(held.get("resourceType"))
        self._allowed(found, kind)
        if is_about and kind == "Patient":
            self._about.update(dict.fromkeys(_identified(held.get("identifier"))))

    def _allowed(self, found: FoundReference, kind: str) -> None:
        if found.targets and kind in resource_types() and kind not in found.targets:
            told = wrong_target_message(kind, found.targets)
            self._checked.faults.append(self._problem("bundle.invalid_resource", found.path, told))

    def _problem(self, code: str, path: str, reason: str) -> Problem:
        return self._checked.problem(code, path, reason)


def wrong_target_message(kind: str, targets: frozenset[str]) -> str:
    """Return the error message for a reference to a disallowed type."""
    return f"may not refer to {'an' if kind[0] in 'AEIO' else 'a'} {kind} (only to: {', '.join(sorted(targets))})"


def _identified(identifier: Any) -> Iterator[str]:
    """Yield `?system|value` for each business identifier."""
    for one in identifier if isinstance(identifier, list) else [identifier]:
        if isinstance(one, dict) and isinstance(one.get("value"), str):
            yield f"?{one.get('system') or ''}|{one['value']}"
